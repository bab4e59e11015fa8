"""Ends a round: mines what is pending, and waits until the statements of `eventually` hold.

A program is given up only when it makes no progress. Progress is a request that it has not made before, a new transfer,
or a statement that fails with a new message. Some programs act only when blocks arrive, so a few more are mined at
growing intervals. Their number is limited, because each of them also looks like progress.
"""

import re
from random import Random

from pychain.system.sleeping import sleep_blocking
from pychain.testing.histories.stage import Stage
from pychain.testing.loop import steady_s

NUDGES = (1, 1, 2, 2, 4, 8, 12)
"""The blocks that are mined while the program is idle, in addition to those that make a transfer final."""
FIRST_NUDGE = 2
"""The idle time before the first of them, in reaction times."""
NUDGE_GROWTH = 1.4
MOST_TIMEOUTS = 40
"""A program that stays busy for this many timeouts is given up too, because it may never stop."""
MOST_HELD = 3
"""A program may keep sending for ever. It passes once the statements have held this often between its transfers."""
SHORTEST_POLL_S, LONGEST_POLL_S = 0.02, 0.25
_MEMORY_ADDRESS = re.compile(r"0x[0-9a-f]+")


class Settling:
    """The end of one round.

    timeout_s: how long the program may be without progress.
    not_before_s: the program is not given up before this time, because it may still be starting.
    """

    def __init__(self, stage: Stage, draw: Random, timeout_s: float, not_before_s: float) -> None:
        self._stage = stage
        self._draw = draw
        self._timeout_s = timeout_s
        self._not_before_s = not_before_s
        self._begun_s = self._progress_s = steady_s()
        self._mined_txids: set[str] = set()
        self._messages: set[str] = set()
        self._nudges = 0

    def run(self) -> None:
        """Returns when the statements hold. Raises the exception of a statement that does not come to hold."""
        __tracebackhide__ = True
        stage = self._stage
        stage.payers.watched_miner = None  # a statement may count its rewards, so they must become final too
        stage.nodes.count_requests(forget=True)  # a program may read its blocks again, to repair its state
        stage.journal.record("all faults have ended, and blocks make all transfers final")
        if not self._mine_pending():
            self._mine(stage.bounds.final_depth)
        self._await_statements()
        if stage.functions.await_recovery(self._timeout_s):
            self._await_statements()
        stage.judge()

    def _await_statements(self) -> None:
        __tracebackhide__ = True
        stage, held = self._stage, 0
        while held < MOST_HELD:
            stage.judge()
            error = stage.functions.find_unmet()
            stage.payers.refill()
            has_sent = self._mine_pending()
            if error is None:
                held = held + 1 if has_sent else MOST_HELD
            elif verdict := self._judge_progress(error):
                stage.journal.record(verdict)
                stage.functions.blame_unmet()
                raise error
            else:
                self._wait_or_nudge()

    def _mine(self, count: int) -> None:
        self._stage.nodes.mine(count, self._stage.payers.draw_miner(self._draw))
        self._stage.await_reaction()
        self._progress_s = steady_s()

    def _mine_pending(self) -> bool:
        """Make the new transfers of all nodes final. Returns False if there are none."""
        nodes, has_mined = self._stage.nodes, False
        for node in nodes.network:
            if txids := {*node.call("getrawmempool")} - self._mined_txids:
                self._mined_txids |= txids
                nodes.mine(1, self._stage.payers.draw_miner(self._draw), on=node)
                has_mined = True
        if has_mined:
            self._mine(max(self._stage.bounds.final_depth - 1, 1))
            self._nudges = 0
        return has_mined

    def _judge_progress(self, error: Exception) -> str | None:
        """Returns why the program is given up, or None if the statement may still come to hold."""
        now_s, message = steady_s(), _MEMORY_ADDRESS.sub("", str(error))
        if self._stage.pace.has_reacted() or message not in self._messages:
            self._progress_s = now_s
        self._messages.add(message)
        if now_s < self._not_before_s:
            return None
        if self._nudges == len(NUDGES) and now_s - self._progress_s > self._timeout_s:
            return f"the program makes no progress for {self._timeout_s:g} s, which is the `timeout` of `run`"
        if now_s - self._begun_s > MOST_TIMEOUTS * self._timeout_s:
            return (
                f"the program is still busy after {now_s - self._begun_s:.0f} s, or {MOST_TIMEOUTS} times the `timeout`"
            )
        return None

    def _wait_or_nudge(self) -> None:
        idle_s = steady_s() - self._progress_s
        due_s = min(FIRST_NUDGE * self._stage.pace.reaction_s * NUDGE_GROWTH**self._nudges, self._timeout_s)
        if self._nudges < len(NUDGES) and idle_s > due_s:
            self._mine(NUDGES[self._nudges])
            self._nudges += 1
        else:
            sleep_blocking(min(max(idle_s / 4, SHORTEST_POLL_S), LONGEST_POLL_S))
