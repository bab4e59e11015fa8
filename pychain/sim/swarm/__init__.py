"""Swarm testing: random configurations with faults and hostile peers, run under all checkers by the scenario `swarm`.

- `plan` draws a configuration, and `layout` builds its hosts and the chain that they start from.
- `faults`, `hostile` and `payers` inject faults, invalid data and payments.
- `storm` begins a tiny run. It causes rare states with `branches`, and aims `storm_faults` at `moments`.
- `forge` builds blocks that test the consensus rules.
- `coverage` records which states a run reached, and `guide` uses that to choose the next configuration.
"""
