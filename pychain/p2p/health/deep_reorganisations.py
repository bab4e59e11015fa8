"""Warns for a day after a reorganisation that has undone blocks which users regard as final."""

from __future__ import annotations

from typing import Final

from pychain.base.time import Now, seconds
from pychain.ledger.events import Notice
from pychain.ledger.ledger import Ledger
from pychain.ledger.outcomes import Outcomes

DEEP_BLOCKS: Final = 6
"""The customary number of confirmations after which a payment is trusted. Races of honest miners are much shorter."""
REMEMBERED_NS: Final = seconds(86_400)
"""Long enough for an operator who checks the node once a day."""


class DeepReorganisations:
    """Logs each deep reorganisation, and remembers the deepest recent one."""

    def __init__(self, ledger: Ledger) -> None:
        self._tree = ledger.tree
        self._outbox = ledger.outbox
        self._depth = 0
        self._warning = ""
        self._until_ns = 0

    def warnings(self, now: Now) -> list[str]:
        return [self._warning] if now.mono_ns < self._until_ns else []

    def on_outcomes(self, outcomes: Outcomes, now: Now) -> None:
        for change in outcomes.tips:
            depth = len(change.disconnected)
            if depth < DEEP_BLOCKS or not change.connected:
                continue
            old_tip = self._tree.get(change.disconnected[0].header.hash)
            # The operator has asked for this change, with `invalidateblock`.
            if old_tip is None or old_tip.invalid:
                continue
            text = (
                f"a deep reorganisation has replaced {depth:,} blocks after block {old_tip.height - depth:,}, so "
                "payments in them may be undone. Check the payments that you have received. Either the network was "
                "split, or a miner has rewritten the chain"
            )
            self._outbox.publish(Notice("warning", text))
            if depth >= self._depth or now.mono_ns >= self._until_ns:
                self._depth, self._warning = depth, text
            self._until_ns = now.mono_ns + REMEMBERED_NS
