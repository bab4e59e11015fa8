"""Code that the tests share: chain builders, scripted peers, simulated networks, and helpers for processes."""
