"""`Stage`, which has all that the steps of a history use, and the moves that they have in common."""

from collections.abc import Sequence
from random import Random
from typing import Any

from pychain.base.text import counted
from pychain.testing.histories.bounds import Bounds
from pychain.testing.histories.functions import Functions
from pychain.testing.histories.journal import Journal, Step
from pychain.testing.histories.nodes import Nodes
from pychain.testing.histories.pace import Pace
from pychain.testing.histories.payers import Payers
from pychain.testing.histories.programs import Programs
from pychain.testing.node import Node
from pychain.testing.supervisor import Supervisor

ACTION_SHARE = 0.6
"""The share of actions in the work, if the test has both actions and watched accounts."""
HASTE_SHARE = 0.15
"""The share of moves after which the history goes on at once, so that the program meets two changes together."""


class Stage:
    def __init__(self, node: Node, programs: Sequence[Supervisor], bounds: Bounds) -> None:
        self.bounds = bounds
        self.journal = Journal()
        self.nodes = Nodes([node, *[program.node for program in programs]], self.journal)
        self.payers = Payers(bounds, self.nodes, self.journal)
        self.functions = Functions(self.journal)
        self.programs = Programs(programs, bounds.supervised, self.nodes, self.journal)
        self.pace = Pace(self.nodes)
        self.is_on_fork = False
        """Whether the latest blocks will be undone. Only their journey may mine then, because it knows their number."""
        self._decks: dict[object, list[Any]] = {}

    @property
    def can_act(self) -> bool:
        return bool(self.functions.actions) and not self.programs.has_paused

    def deal[T](self, draw: Random, cards: tuple[T, ...]) -> T:
        """Returns one of `cards`. None comes again before all others have come, so a short run has them all."""
        deck: list[T] = self._decks.setdefault(cards, [])
        if not deck:
            deck += draw.sample(cards, len(cards))
        return deck.pop()

    def work(self, draw: Random) -> None:
        """Give the program something to do: a few actions or payments."""
        for _ in range(draw.choice([1, 1, 2, 3])):
            if self.can_act and (not self.bounds.watch or draw.random() < ACTION_SHARE):
                self.functions.act(draw)
            else:
                self.payers.pay(draw)

    def mine(self, draw: Random, count: int, txs: Sequence[str] | None = None, what: str = "") -> None:
        """Mine blocks on the leader. `txs` is as in `Node.mine`, and `what` is added to the line in the report."""
        if txs is None:
            self.nodes.await_relay()
        height = self.nodes.mine(count, self.payers.draw_miner(draw), txs)
        if self.payers.watched_miner is not None:
            self.journal.counts[Step.REWARD] += count
        where = "" if self.nodes.is_whole else f" on node {self.nodes.leader.index}"
        self.journal.record(f"{counted(count, 'block')}{where}, to height {height:,}{what}")

    def end_move(self, draw: Random) -> None:
        """Let the program react to the last move, and judge it."""
        __tracebackhide__ = True
        if draw.random() >= HASTE_SHARE:
            self.await_reaction()
        self.judge()

    def await_reaction(self) -> None:
        if not self.programs.are_all_away:
            self.pace.await_reaction()

    def judge(self) -> None:
        """Fail the test if a program has exited, or if a statement of `always` does not hold."""
        __tracebackhide__ = True
        self.programs.handle_exits()
        self.nodes.network._report_exits()
        if not self.programs.has_paused:
            self.functions.check_always()
