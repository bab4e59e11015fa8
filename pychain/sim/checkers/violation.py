"""A violation: which invariant does not hold, where, and since when; and what the checkers need of a world."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from msgspec import Struct

from pychain.base.time import NS
from pychain.consensus.rulebook import Rulebook
from pychain.sim.block_padding import Bulk
from pychain.sim.checkers.oracle import Judged, Oracle, shown
from pychain.sim.events import EventHeap
from pychain.sim.host import Host
from pychain.sim.network import Network


class Violation(Struct, frozen=True):
    """An invariant does not hold. rule: its name, or the code of a consensus rule. host: the node that is at fault, or
    where the fault shows. block: which one, if it is about a block."""

    rule: str
    host: str
    text: str
    at_ns: int = 0
    block: str = ""

    @property
    def line(self) -> str:
        block = f" (block {self.block})" if self.block else ""
        return f"{self.host} at {self.at_ns / NS:.3f} s: {self.rule}: {self.text}{block}"


def about(judged: Judged) -> str:
    """A block for people: height and hash."""
    return f"{judged.height}, {shown(judged.hash)}"


class Scene(Protocol):
    """A world, as far as checkers look at it."""

    rulebook: Rulebook
    heap: EventHeap
    network: Network
    hosts: dict[str, Host]
    bulk: Bulk | None

    def other_end(self, host: Host, peer: int) -> str:
        """The name of the host at the other end of an open connection."""
        ...


class Case(Struct):
    """The things that all checkers of a run share. report: takes a violation."""

    scene: Scene
    oracle: Oracle
    report: Callable[[Violation], None]

    @property
    def now_ns(self) -> int:
        return self.scene.heap.now_ns

    def accuse(self, rule: str, host: Host, text: str, judged: Judged | None = None) -> None:
        """Report a violation of now, unless a participant drives the machine, which may do what it likes."""
        if is_honest(host):
            self.report(Violation(rule, host.name, text, self.now_ns, "" if judged is None else about(judged)))


def is_honest(host: Host) -> bool:
    """Whether no participant drives the machine, and it goes by the rules of the scene. In an upgrade, some do not."""
    return getattr(host, "participant", None) is None and host.has_todays_rules
