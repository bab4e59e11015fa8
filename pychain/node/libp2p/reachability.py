"""Whether others can dial this node: libp2p programs try it for us, and we for them (AutoNAT).

What local peers find says nothing about the Internet, so only others are asked.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from msgspec import Struct

from pychain.base.entropy import Entropy
from pychain.base.rate import TokenBucket
from pychain.base.time import Now, earliest, seconds
from pychain.ledger.outbox import Outbox
from pychain.libp2p.autonat import PROTOCOL, AutonatLink, DialAsked, Reachability, Status, Witnesses
from pychain.libp2p.autonat_v2 import NONCE_BYTES, REQUEST, AutonatV2Link, DialBacks
from pychain.libp2p.connection import Connected, Event, Identified
from pychain.libp2p.limits import ALL_DIAL_BACKS_RATE, DIAL_BACK_RATE, MAX_DIALLED_BACK
from pychain.libp2p.multiaddr import Multiaddr
from pychain.node.config import Libp2pConfig
from pychain.node.events import Notice
from pychain.p2p.endpoint import Endpoint
from pychain.p2p.handshake import OurSide
from pychain.p2p.libp2p_channel import Libp2pChannel
from pychain.p2p.libp2p_peers import Guests, dialable
from pychain.p2p.manager import Manager
from pychain.p2p.messages import GoodbyeCode
from pychain.p2p.netaddress import NetAddress
from pychain.p2p.peer import Peer
from pychain.p2p.peers import Peers

FIRST_NS: Final = seconds(15)
"""Time from a program's first word to the first question. What it connected for may be to answer ours: such connections
are over by then, and two programs do not test each other for ever."""
ASK_NS: Final = seconds(30)
"""Time between two questions to one program while the verdict is open."""
ASK_AGAIN_NS: Final = seconds(900)
"""The same after that."""
MAX_NETWORKS: Final = 1024
"""Networks whose questions are counted."""


class _Server(Struct, eq=False):
    """A program that can try to dial us."""

    peer: Peer
    channel: Libp2pChannel
    first: AutonatLink
    second: AutonatV2Link
    next_ns: int | None = None
    """When to ask it; None where it does not serve."""


class _Trial(Struct, eq=False):
    """Somebody wants to know whether it can be dialled."""

    server: _Server
    stream: int
    left: dict[NetAddress, None]
    """Addresses whose dials have not ended."""


class ReachabilityProbe(Manager):
    """Asks, and answers those who ask."""

    def __init__(
        self,
        config: Libp2pConfig,
        ours: OurSide,
        peers: Peers,
        guests: Guests,
        outbox: Outbox,
        entropy: Entropy,
        on_verdict: Callable[[bool, Now], None],
    ) -> None:
        """`ours` has the port for peers. `on_verdict` hears whether others reach us, when that changes."""
        self._config = config
        self._ours = ours
        self._peers = peers
        self._guests = guests
        self._outbox = outbox
        self._entropy = entropy
        self._on_verdict = on_verdict
        self._servers: dict[int, _Server] = {}
        self._backs = DialBacks()
        self._trials: dict[NetAddress, _Trial] = {}
        self._rate = TokenBucket(ALL_DIAL_BACKS_RATE, 0)
        self._networks: dict[str, TokenBucket] = {}
        self.witnesses = Witnesses()
        guests.on_failure = self._on_failure

    # --- connections

    def channel_spoke(self, peer: Peer, channel: Libp2pChannel, events: list[Event], now: Now) -> None:
        if peer.identity is None or not events:
            return
        if any(isinstance(event, Connected) for event in events):
            self._on_reached(peer)
        server = self._servers.get(peer.peer_id)
        if server is None:
            connection = channel.connection
            links = AutonatLink(connection), AutonatV2Link(connection, self._backs)
            server = self._servers[peer.peer_id] = _Server(peer, channel, *links)
        for event in events:
            if isinstance(event, Identified) and server.next_ns is None:
                self._on_identified(server, now)
            for told in (server.first.take(event) or []) + (server.second.take(event) or []):
                if isinstance(told, DialAsked):
                    self._on_asked(server, told, now)
                elif told.reached is not None:
                    self._on_tried(server, told.reached, now)

    def peer_closed(self, peer: Peer, now: Now) -> None:
        server = self._servers.pop(peer.peer_id, None)
        if server is not None:
            server.second.closed()
        if not peer.inbound:
            self._on_failure(peer.address, now)

    # --- our questions

    def _on_identified(self, server: _Server, now: Now) -> None:
        served = server.channel.protocols
        if self._ours.listen_port and not server.peer.address.is_local and (PROTOCOL in served or REQUEST in served):
            server.next_ns = now.mono_ns + FIRST_NS
            self.wake(server.next_ns)

    def reopen(self, now: Now) -> None:
        """This node has another line: all are asked again."""
        self.witnesses = Witnesses()
        for server in self._servers.values():
            if server.next_ns is not None:
                server.next_ns = min(server.next_ns, now.mono_ns + FIRST_NS)
                self.wake(server.next_ns)

    def _ask(self, server: _Server, now: Now) -> None:
        """Have a program dial the address that it sees, at the port where we listen."""
        is_open = self.witnesses.verdict is Reachability.UNKNOWN
        server.next_ns = now.mono_ns + (ASK_NS if is_open else ASK_AGAIN_NS)
        seen = server.channel.connection.about.observed
        if seen is None or seen.parts[0][0] not in ("ip4", "ip6"):
            return
        port = self._ours.port_towards(NetAddress(seen.parts[0][1], 0))
        addresses = [Multiaddr((seen.parts[0], ("tcp", str(port))))]
        if REQUEST in server.channel.protocols:
            server.second.ask(addresses, self._entropy.bytes(NONCE_BYTES))
        else:
            server.first.ask(self._config.identity.peer_id, addresses)
        self._peers.send_channel_output(server.peer)

    def _on_tried(self, server: _Server, reached: bool, now: Now) -> None:
        others = {each.peer.address.source_group for each in self._servers.values() if each.next_ns is not None}
        if self.witnesses.add(server.peer.address.source_group, reached, len(others)):
            self._on_verdict(reached, now)
            text = (
                "others can connect to this node"
                if reached
                else "others cannot connect to this node: it looks for a relay"
            )
            self._outbox.publish(Notice("info", text))

    def deadline(self) -> int | None:
        return earliest(*[server.next_ns for server in self._servers.values()])

    def poll(self, now: Now) -> None:
        """Ask those who are due."""
        for server in list(self._servers.values()):
            if server.next_ns is not None and server.next_ns <= now.mono_ns:
                self._ask(server, now)

    # --- others' questions

    def _on_asked(self, server: _Server, asked: DialAsked, now: Now) -> None:
        """Dial a peer, and only on the host from which it asks."""
        peer = server.peer
        self._guests.welcome(peer, now)
        addresses = [each for each in dialable(asked.addresses) if each.host == peer.address.host]
        if not addresses or not self._may_ask(peer, now):
            server.first.answer(asked.stream, Status.DIAL_REFUSED)
            return
        trial = _Trial(server, asked.stream, {})
        for address in addresses[:MAX_DIALLED_BACK]:
            if address not in self._trials and self._guests.dial(Endpoint(address, peer.identity)):
                trial.left[address] = None
                self._trials[address] = trial
        if not trial.left:
            server.first.answer(asked.stream, Status.DIAL_REFUSED)

    def _may_ask(self, peer: Peer, now: Now) -> bool:
        group = peer.address.source_group
        if group not in self._networks:
            if len(self._networks) >= MAX_NETWORKS:
                del self._networks[next(iter(self._networks))]
            self._networks[group] = TokenBucket(DIAL_BACK_RATE, now.mono_ns)
        return self._networks[group].take(1, now.mono_ns) and self._rate.take(1, now.mono_ns)

    def _on_reached(self, peer: Peer) -> None:
        """Perhaps a dial for somebody has succeeded: who answers has proved its identity."""
        if peer.inbound or peer.address not in self._trials:
            return
        trial = self._trials[peer.address]
        if peer.identity == trial.server.peer.identity:
            self._decide(trial, Status.OK, Multiaddr.parse(str(peer.address)))
        self._peers.hang_up(peer.peer_id, GoodbyeCode.REQUESTED, "this was a test whether the address answers")

    def _on_failure(self, address: NetAddress, now: Now) -> None:
        trial = self._trials.pop(address, None)
        if trial is not None:
            trial.left.pop(address, None)
            if not trial.left:
                self._decide(trial, Status.DIAL_ERROR)

    def _decide(self, trial: _Trial, status: Status, address: Multiaddr | None = None) -> None:
        for each in trial.left:
            del self._trials[each]
        trial.left.clear()
        if trial.server.peer.is_open:
            trial.server.first.answer(trial.stream, status, address)
            self._peers.send_channel_output(trial.server.peer)
