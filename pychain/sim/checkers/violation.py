"""Invariant violations, and the context that all checkers share."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from msgspec import Struct

from pychain.base.time import NS
from pychain.consensus.rulebook import Rulebook
from pychain.sim.block_padding import BlockPadding
from pychain.sim.checkers.oracle import JudgedBlock, Oracle, short_hash
from pychain.sim.events import EventHeap
from pychain.sim.host import Host
from pychain.sim.network import Network


class Violation(Struct, frozen=True):
    """A violated invariant.

    rule: the name of the invariant, or the code of a consensus rule.
    host: the host that is at fault, or on which the fault shows.
    at_ns: the virtual time at which it was detected.
    block: the height and hash of the block concerned, if there is one.
    """

    rule: str
    host: str
    text: str
    at_ns: int = 0
    block: str = ""

    @property
    def line(self) -> str:
        """The violation as one line of text."""
        block = f" (block {self.block})" if self.block else ""
        return f"{self.host} at {self.at_ns / NS:.3f} s: {self.rule}: {self.text}{block}"


def describe_block(judged: JudgedBlock) -> str:
    """Format a block's height and short hash for a message."""
    return f"{judged.height}, {short_hash(judged.hash)}"


class WorldView(Protocol):
    """The parts of a `World` that checkers use."""

    rulebook: Rulebook
    heap: EventHeap
    network: Network
    hosts: dict[str, Host]
    bulk: BlockPadding | None

    def other_end(self, host: Host, peer: int) -> str:
        """Returns the name of the host at the other end of an open connection."""
        ...


class CheckContext(Struct):
    """The context that all checkers of a run share. `report` is called with each violation."""

    scene: WorldView
    oracle: Oracle
    report: Callable[[Violation], None]

    @property
    def now_ns(self) -> int:
        return self.scene.heap.now_ns

    def report_violation(self, rule: str, host: Host, text: str, judged: JudgedBlock | None = None) -> None:
        """Report that a host violates a rule now. Does nothing for a host that is not honest (see `is_honest`)."""
        if is_honest(host):
            self.report(Violation(rule, host.name, text, self.now_ns, "" if judged is None else describe_block(judged)))


def is_honest(host: Host) -> bool:
    """Returns True if a host has no participant and uses the world's consensus rules.

    A host that has not adopted an upgrade counts as dishonest, because the oracle has other rules.
    """
    return getattr(host, "participant", None) is None and host.has_todays_rules
