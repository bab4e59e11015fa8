"""Exploring with faults: pytest repeats a test that mentions no fault, with one fault in each run.

A fault is something that a correct program survives, such as an undone block or a failed call. It keeps the test's
final heights, balances and fees, so the test's own assertions judge the program.

- `kinds` names the faults, and parses the text that chooses them.
- `search` plans the runs and judges their results.
- `injection` holds the fault of one run, and decides when it is due.
- `callers` finds out which program has made a call.
- `traffic` records the program's calls, and `pacing` pauses the test until the program has caught up.
- `scripts` lets the program see each state that a fault of the chain causes.
- `statements` follows the test's statements, and can repeat one that has called the program.
- `second_try` runs a statement that has raised again, to learn whether a service stays broken.
- `calls` gives one of the program's calls a fault, for which `lagging` makes a node that is behind.
- `crashes` kills the program's process, and waits for its new start.
- `network` places the faults among the test's steps, and `testing.changes` makes them on the nodes.
"""
