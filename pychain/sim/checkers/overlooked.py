"""Checks that no node warns of overlooked transfers while all its blocks come from honest miners.

Such a warning is either false, or it shows that blocks travel on a path on which transfers do not.
"""

from collections.abc import Iterable

from pychain.base.warnings import WarningCode
from pychain.chain.block import Block
from pychain.node.events import Event, NewTip
from pychain.sim.checkers.violation import CheckContext
from pychain.sim.host import Host

MAX_SENDING_S = 15
"""A mempool is a backlog if the narrowest link needs longer than this to send it. Four such hops take a minute, and a
node may warn after that time."""


class OverlookedChecker:
    """Reports the warning `transfers-waiting`, unless forged blocks or a backlog explain it.

    Forged blocks leave out pending transfers. On a narrow link, blocks overtake a backlog of transfers.
    """

    def __init__(self, case: CheckContext) -> None:
        self._case = case
        self._mined: set[bytes] = set()
        """The hashes of the blocks that miners have found. All other blocks are forged."""
        self._excused: set[str] = set()
        """The hosts that have connected a forged block, or had a backlog, since their mempools were last seen empty."""

    def found(self, block: Block) -> None:
        self._mined.add(block.hash)

    def published(self, host: Host, event: Event) -> None:
        if isinstance(event, NewTip) and not self._mined.issuperset(event.connected):
            self._excused.add(host.name)

    def check(self, hosts: Iterable[Host]) -> None:
        """Report each of these running hosts that shows the warning without an excuse."""
        network = self._case.world.network
        lowest_bytes_per_s = min(link.bytes_per_s for link in (network.link, *network.links.values()))
        for host in hosts:
            queries = host.node.queries
            if not len(queries.mempool):
                self._excused.discard(host.name)
            elif queries.mempool.bytes > MAX_SENDING_S * lowest_bytes_per_s:
                self._excused.add(host.name)
            for warning in queries.coded_warnings():
                if warning.code is WarningCode.TRANSFERS_WAITING and host.name not in self._excused:
                    self._case.report("payment-overlooked", host, f"it warns that {warning.text}")
