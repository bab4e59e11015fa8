"""Checks that an honest node disconnects a peer that has provably misbehaved."""

from __future__ import annotations

from collections import deque

from msgspec import Struct

from pychain.base.time import NS
from pychain.sim.checkers.links import Link, Links
from pychain.sim.checkers.violation import CheckContext
from pychain.sim.host import Host

PATIENCE_NS = 10 * NS
"""The time allowed from sending the offending message until the disconnection, including validation and link delays."""


class _Offence(Struct):
    """A record that a peer has sent a message that no honest node would send."""

    link: Link
    since_ns: int
    what: str


class HostilityChecker:
    """Checks that misbehaving peers are disconnected. The scenario reports each offence with `expect_disconnect`."""

    def __init__(self, case: CheckContext, links: Links) -> None:
        self._case = case
        self._links = links
        self._offences: deque[_Offence] = deque()

    def expect_disconnect(self, hostile: str, victim: Host, what: str) -> None:
        """Record that host `hostile` is sending `victim` an invalid message, which `what` describes.

        Only the victim's inbound connections are checked, because nodes do not punish manual peers.
        """
        for link in self._links.links_of(victim):
            if link.other.name == hostile and link.inbound:
                self._offences.append(_Offence(link, self._case.now_ns, what))

    def check(self) -> None:
        """Report each offender that is still connected after `PATIENCE_NS`, unless a fault has disturbed its link."""
        while self._offences and self._offences[0].since_ns + PATIENCE_NS <= self._case.now_ns:
            offence = self._offences.popleft()
            if self._links.is_undisturbed(offence.link, offence.since_ns):
                text = f"it stays connected to {offence.link.other.name}, which has sent it {offence.what}"
                self._case.report_violation("hostile-peer-believed", offence.link.host, text)
