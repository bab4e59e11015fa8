"""The swarm: configurations drawn from seeds, with faults and hostile peers, to find what checkers can find.

`plan` draws a configuration, `faults` and `hostile` act in it, `payers` make payments, `forge` makes blocks
that test the rules, `past` makes a long chain to start from, `coverage` notes what a run came to, and `guide` chooses
the next one by it. The scenario `swarm` runs one.
"""
