"""The parts that running, benchmarking and testing nodes do not need. Each has a folder."""
