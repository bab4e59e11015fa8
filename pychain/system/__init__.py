"""Operating system services: files, processes, signals, randomness, the terminal and plug-in loading."""
