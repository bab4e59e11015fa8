"""Checkers: the invariants of a simulated network, judged apart from its nodes.

`oracle` judges every block by the specification (`pychain.consensus.specification`), which shares no code with the
nodes.
`chains`, `transfers`, `relay`, `links`, `hostility` and `memory` compare with it what the nodes do. `payments` and
`best_chain` check that nodes make progress. The `Inspector` is the watcher that runs them all, and `rest` has what must
hold once a run has ended.
"""

from pychain.sim.checkers.convergence import alive, books, check, convergence, supply
from pychain.sim.checkers.inspector import DISTANCE_S, Inspector
from pychain.sim.checkers.violation import Violation

__all__ = ["DISTANCE_S", "Inspector", "Violation", "alive", "books", "check", "convergence", "supply"]
