"""Drawn histories: a test states what must hold, and pychain draws what happens to its program.

A run is a series of rounds. Each round draws a few faults from a shuffled deck, runs them, ends them, and then judges
the program. Shrinking is not attempted, because a process does not replay exactly, so rounds are short instead.

A fault only finds a bug if it meets work. So a round consists of *journeys*: some work for the program, and then the
blocks that take its payments to their last confirmation. A fault of the chain is a journey with an incident, such as a
reorganisation. A fault of a node or of the machine is a *condition*, which begins and ends between a journey's moves.

    history     `History`, which a test uses, and the loop over the rounds
    bounds      what the test allows
    rounds      the deck, and how a round's faults are combined
    journeys    the faults of payers and miners
    node_faults, machine_faults    the conditions
    settling    ends a round, and waits for the statements while the program makes progress

`Stage` joins what all steps use: the `nodes`, the `payers`, the test's `functions`, its `programs`, the program's
`pace`, and the `journal` of what has happened. `view` is the chain as statements read it.
"""
