"""Sweeps: run one scenario with many seeds and parameters, in several processes, and summarise the results."""
