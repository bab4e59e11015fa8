"""Tracks the connections between hosts, and when a fault last disturbed each host and link.

Other checkers use this to decide whether a node had a fair chance to meet a deadline.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from msgspec import Struct

from pychain.base.time import NS
from pychain.node.events import Event, NewTip, PeerDown, PeerUp
from pychain.p2p.messages import MessageType
from pychain.p2p.misbehaviour import Offence
from pychain.sim.checkers.violation import CheckContext, is_honest
from pychain.sim.host import Host

ACCUSATIONS = ("misbehaviour", "protocol_error")
"""The goodbye codes that blame the other side (docs/wire.md)."""
IMPATIENCE = ("timeout", "too_slow")
"""The goodbye codes for a peer that takes too long."""
HARMLESS_OFFENCES = (Offence.UNCONNECTED_HEADERS, Offence.UNASKED)
"""Offences that cost few points because they happen to honest peers, in a race of blocks or after a timeout."""
REDIAL_NS = 120 * NS
"""The time within which a manual peer must be reconnected. It is dialled at least every 30 seconds."""


class Link(Struct, eq=False):
    """One end of a connection whose handshake is complete.

    peer: the peer id that `host` uses for `other`.
    since_ns: when the handshake completed.
    life_ns: when the node of `host` had started.
    """

    host: Host
    peer: int
    other: Host
    inbound: bool
    since_ns: int
    life_ns: int


class Links:
    """Tracks the open connections, and checks that honest nodes stay connected and do not punish each other."""

    def __init__(self, case: CheckContext) -> None:
        self._case = case
        self._links: dict[str, dict[int, Link]] = {}
        """The links, by host name and then by peer id."""
        self._disturbed_ns: dict[str, int] = {}
        """When a host was last seen down, paused, or with a slow or full disk."""
        self._caught_up_ns: dict[str, int] = {}
        """When a host was last syncing, or moved by several blocks at once. Nodes ignore transfers while they sync."""
        self._cut_ns: dict[tuple[str, str], int] = {}
        """When a link was last seen cut."""
        self._slow: set[str] = set()
        """The hosts whose links are slow but never interrupted, so that no timeout may end a connection."""

    def published(self, host: Host, event: Event) -> None:
        """Track connections and sync, and report honest nodes that disconnect each other for misbehaviour."""
        if isinstance(event, PeerUp):
            try:
                other = self._case.scene.hosts[self._case.scene.other_end(host, event.peer)]
            except KeyError:  # the connection has broken meanwhile
                return
            link = Link(host, event.peer, other, event.inbound, self._case.now_ns, host.started_ns)
            self._links.setdefault(host.name, {})[event.peer] = link
        elif isinstance(event, NewTip) and (event.disconnected or len(event.connected) > 1):
            self._caught_up_ns[host.name] = self._case.now_ns
        elif isinstance(event, PeerDown):
            links = self._links.get(host.name, {})
            ended = links.pop(event.peer) if event.peer in links else None
            accused = event.reason.partition(":")[0] in ACCUSATIONS
            if ended is not None and accused and is_honest(host) and is_honest(ended.other):
                text = f"it and {ended.other.name} are honest, but disconnected: {event.reason}"
                self._case.report_violation("honest-peer-accused", host, text)
            is_slow = ended is not None and not self._slow.isdisjoint((host.name, ended.other.name))
            if ended is not None and is_slow and event.reason.partition(":")[0] in IMPATIENCE:
                text = f"its link to {ended.other.name} is only slow, but it disconnected: {event.reason}"
                self._case.report_violation("slow-peer-dropped", host, text)

    def links_of(self, host: Host) -> Iterator[Link]:
        """Yields the open links of a host, ignoring those from before its last start."""
        for link in self._links.get(host.name, {}).values():
            if link.life_ns == host.started_ns:
                yield link

    def record_disturbances(self, hosts: Iterable[Host]) -> None:
        """Record which hosts are down, paused, syncing or on a faulty disk now, and which links are cut."""
        now_ns = self._case.now_ns
        for host in hosts:
            # An operation of 1 ns takes longer than that only while the disk is slow.
            if not host.is_running or host.is_paused or host.disk.store.full or host.disk.takes_ns(1) > 1:
                self.excuse(host, 0)
            elif (queries := host.node.queries).best_header is not queries.tip and queries.sync().behind:
                self._caught_up_ns[host.name] = now_ns
        if self._case.scene.network.has_cuts:
            for host in hosts:
                for link in self.links_of(host):
                    if self._case.scene.network.is_cut(host.name, link.other.name):
                        self._cut_ns[host.name, link.other.name] = now_ns

    def excuse(self, host: Host, span_ns: int) -> None:
        """Count a host as disturbed from now on, for at least `span_ns`."""
        self._disturbed_ns[host.name] = max(self._disturbed_ns.get(host.name, 0), self._case.now_ns + span_ns)

    def expect_slow_sync(self, host: Host, span_ns: int) -> None:
        """Exempt a host with slow links from deadlines for `span_ns`, and require that it keeps its connections."""
        self.excuse(host, span_ns)
        self._slow.add(host.name)

    def check_blocks_came_once(self, host: Host) -> None:
        """Report a new node that has received more blocks from one peer than its chain has."""
        height = host.node.queries.tip.height
        for peer in host.node.queries.peers():
            if (count := peer.received.messages.get(MessageType.BLOCK, 0)) > height:
                text = f"peer {peer.peer_id} has sent it {count} blocks for a chain of {height}"
                self._case.report_violation("block-sent-twice", host, text)

    def check_penalties(self, hosts: Iterable[Host]) -> None:
        """Report honest nodes that have given an honest peer penalty points for flooding or for invalid data.

        This also finds a flood that was too short for a disconnection, or that came from a manual peer, which is never
        disconnected.
        """
        for host in filter(is_honest, hosts):
            for link in self.links_of(host):
                for offence in host.node.queries.offences(link.peer):
                    if offence not in HARMLESS_OFFENCES and is_honest(link.other):
                        text = f"it has penalised {link.other.name}, which is honest: {offence.value}"
                        self._case.report_violation("honest-peer-penalised", host, text)

    def check_manual_peers(self, hosts: Iterable[Host]) -> None:
        """Report nodes that lack a connection to a reachable manual peer, with both undisturbed for `REDIAL_NS`."""
        by_address = {host.address: host for host in self._case.scene.hosts.values()}
        since_ns = self._case.now_ns - REDIAL_NS
        for host in hosts:
            connected = [link.other.name for link in self.links_of(host)] if host.is_running else []
            for endpoint in host.node.queries.manual_peers() if host.is_running else ():
                other = by_address.get(endpoint.address)
                can_dial = other is not None and self._case.scene.network.can_dial(host.name, other.name)
                if other is None or not can_dial or other.name in connected or not is_honest(other):
                    continue
                if self._is_undisturbed(host, since_ns) and self._is_undisturbed(other, since_ns):
                    text = f"it has no connection to {other.name}, which is a manual peer"
                    self._case.report_violation("not-connected", host, text)

    def _is_undisturbed(self, host: Host, since_ns: int) -> bool:
        """Returns True if a host has been running since before `since_ns`, without a fault or a cut link since then."""
        was_cut = any(host.name in ends and at_ns >= since_ns for ends, at_ns in self._cut_ns.items())
        return 0 < host.started_ns + 1 <= since_ns and self._disturbed_ns.get(host.name, -1) < since_ns and not was_cut

    def was_behind(self, host: Host, since_ns: int) -> bool:
        """Returns True if a host may have been syncing or reorganising at any time since `since_ns`."""
        return self._caught_up_ns.get(host.name, -1) >= since_ns

    def is_undisturbed(self, link: Link, since_ns: int) -> bool:
        """Returns True if a link has been open since `since_ns`, and no fault has affected it or its hosts since."""
        one, other = link.host, link.other
        return (
            link.since_ns <= since_ns
            and one.is_running
            and other.is_running
            and one.started_ns == link.life_ns
            and link.peer in self._links[one.name]
            and other.started_ns <= since_ns
            and self._disturbed_ns.get(one.name, -1) < since_ns
            and self._disturbed_ns.get(other.name, -1) < since_ns
            and self._cut_ns.get((one.name, other.name), -1) < since_ns
        )
