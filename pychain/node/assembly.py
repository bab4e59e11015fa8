"""Assembly: creates the parts of a node and connects them.

Many parts get a random generator that is seeded from the node's entropy, so the order in which they are created affects
simulation digests.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from pychain.base.deadlines import Deadlines
from pychain.base.entropy import Entropy, Random
from pychain.base.networks import PACKAGED_NETWORKS
from pychain.base.time import Now, seconds
from pychain.base.warnings import WarningBoard
from pychain.ledger.effort import Effort
from pychain.ledger.ledger import Ledger
from pychain.ledger.mining import Mining, Pace
from pychain.ledger.store import Store
from pychain.libp2p.gossipsub import Gossipsub
from pychain.libp2p.kademlia import Kademlia, key_of
from pychain.node.block_requests import BlockRequests
from pychain.node.commit_pace import CommitPace
from pychain.node.config import Libp2pConfig, NodeConfig
from pychain.node.events import Notice
from pychain.node.libp2p.announcer import Announcer
from pychain.node.libp2p.dht import DhtMember, provided_names
from pychain.node.libp2p.gossip_bridge import GossipBridge, message_id
from pychain.node.libp2p.reachability import ReachabilityProbe
from pychain.node.libp2p.relays import Relays
from pychain.node.queries import Queries
from pychain.node.request_handlers import RequestHandlers
from pychain.node.tables import Table, Tables
from pychain.p2p import limits
from pychain.p2p.blocks.compact import CompactBlocks
from pychain.p2p.blocks.gossip import Gossip
from pychain.p2p.blocks.relay import RelayManager
from pychain.p2p.blocks.serving import Serving
from pychain.p2p.blocks.sync import SyncManager
from pychain.p2p.blocks.tip_announcer import TipAnnouncer
from pychain.p2p.connections.advertised_addresses import AdvertisedAddresses
from pychain.p2p.connections.peers import Peers
from pychain.p2p.discovery.addresses import AddressManager
from pychain.p2p.discovery.external import ExternalAddress
from pychain.p2p.discovery.saved_addresses import KEY_BYTES
from pychain.p2p.endpoint import Endpoint
from pychain.p2p.handshake import LIBP2P_SERVICE, Handshake, LocalHello
from pychain.p2p.health.clocks import PeerClocks
from pychain.p2p.health.named_peers import NamedPeers
from pychain.p2p.health.network_warnings import NetworkWarnings
from pychain.p2p.health.presence import PeerPresence
from pychain.p2p.health.refusals import RefusalWarnings
from pychain.p2p.health.upgrade_signalling import UpgradeSignalling, encode_upgrades
from pychain.p2p.libp2p_peers import Libp2pPeers
from pychain.p2p.manager import Manager, Surroundings
from pychain.p2p.messages import Codec
from pychain.p2p.misbehaviour import Misbehaviour
from pychain.p2p.netaddress import NetAddress
from pychain.p2p.ping import PingManager
from pychain.p2p.protocol import ChannelSelector, PeerProtocol
from pychain.p2p.slots import Seeds, SlotManager
from pychain.p2p.transfers.announcer import TransferAnnouncer
from pychain.p2p.transfers.fast_links import FastLinks
from pychain.p2p.transfers.fee_filter import FeeFilterManager
from pychain.p2p.transfers.gossip import TransferGossip
from pychain.p2p.transfers.local_announcer import LocalAnnouncer
from pychain.p2p.transfers.mempool_download import MempoolDownload
from pychain.p2p.transfers.mempool_upload import MempoolUpload
from pychain.p2p.transfers.recovery import TransferRecovery, hello_value
from pychain.p2p.transfers.requests import RequestTracker

if TYPE_CHECKING:
    from pychain.ledger.tree import Entry
    from pychain.p2p.app_digests import AppDigestManager
    from pychain.p2p.membership.attendance import Attendance
    from pychain.p2p.membership.dialler import MemberDialler
    from pychain.p2p.membership.roster import Roster
    from pychain.p2p.subprotocol_manager import SubprotocolManager


class Parts:
    """All parts of a node, created from a store. Raises ConfigError if the store holds another chain."""

    def __init__(self, config: NodeConfig, store: Store, entropy: Entropy) -> None:
        self._config = config
        self._entropy = entropy
        self.ledger = Ledger(config.rulebook, store, entropy, config.mempool, config.read_transfers, config.verified)
        self.deadlines = self.ledger.deadlines
        self.message_deadlines = Deadlines()
        """The timers of managers whose `poll` only sends messages. They do not need a turn."""
        self.outbox = self.ledger.outbox
        self._make_peers()
        self._make_dialler()
        self._make_transfer_relay()
        self._make_relay()
        self._make_warnings()
        self._make_protocol()
        self._make_others()

    def _random(self) -> Random:
        """Returns a new random generator, seeded from the node's entropy."""
        return Random(int.from_bytes(self._entropy.bytes(8), "big"))

    def _make_peers(self) -> None:
        """Create the parts that manage connections: addresses, slots, handshakes, pings and misbehaviour."""
        config, spec, random = self._config, self._config.rulebook.spec, self._random()
        self.peers = peers = Peers(self.outbox, spec.largest_block_bytes)
        self.misbehaviour = Misbehaviour(peers)
        self.addresses = AddressManager(
            peers,
            random,
            self._entropy.bytes(KEY_BYTES),
            relays=not config.connect_only,
            defences=config.defences,
        )
        libp2p = config.libp2p
        self.relays: Relays | None = None
        self.libp2p_peers = Libp2pPeers(peers, () if libp2p is None else libp2p.bootstrap + libp2p.relays)
        services = 0 if config.libp2p is None else LIBP2P_SERVICE
        # Behind a proxy no port is advertised, because peers would combine it with the proxy's address.
        ours = LocalHello(spec.genesis_hash, config.agent, 0 if config.proxied else config.listen_port, services)
        ours.named = encode_upgrades(spec.upgrades)
        self.external = ExternalAddress(peers, ours, config.external, learns=not config.proxied)
        self.external.on_change = self._on_external_address
        self.announcer: Announcer | None = None
        self.handshake, self.roster = self._make_handshake(ours)
        self.refusals = RefusalWarnings(self.outbox)
        joined_at = None if config.membership is None or config.connect_only else config.membership.joined_at
        self.slots = SlotManager(
            peers,
            random,
            self.addresses,
            self.misbehaviour,
            nonce=self.handshake.nonce,
            manual=config.connect if joined_at is None else (*config.connect, joined_at),
            connect_only=config.connect_only,
            max_outbound=config.max_outbound,
            max_blocks_only=config.max_blocks_only,
            feelers=config.defences.feelers,
        )
        self._invitation = () if joined_at is None or joined_at in config.connect else (joined_at.address,)
        self.named_peers = NamedPeers(peers, self.slots, self._named_guests, self._entry_points)
        self.upgrade_signalling = UpgradeSignalling(self.ledger, peers, self.roster)
        self.ping = PingManager(peers, self._entropy, random, seconds(config.ping_interval_s))
        self.clocks = PeerClocks(peers, spec.max_future_s, self.ping.ping_all)
        self.fees = FeeFilterManager(peers)

    def _used_seeds(self) -> tuple[NetAddress, ...]:
        """Returns the seeds, unless the operator has configured peers to connect to."""
        return () if self._config.connect or self._config.connect_only else self._config.seeds

    def _entry_points(self) -> tuple[NetAddress, ...]:
        """Returns the invitation's address, the URL that may have replaced it, and the seeds."""
        url = None if self.dialler is None else self.dialler.latest_url
        moved = () if url is None or self.slots.is_manual(url) else (url,)
        return (*self._invitation, *moved, *self._used_seeds())

    def _named_guests(self) -> tuple[Endpoint, ...]:
        return () if self.relays is None else self.relays.needed_guests

    def _make_handshake(self, ours: LocalHello) -> tuple[Handshake, Roster | None]:
        """Create the handshake. On a closed network, also create the roster against which it checks peers."""
        config = self._config
        if config.membership is None:
            return Handshake(self.peers, self._entropy, ours), None
        from pychain.p2p.membership.handshake import ClosedHandshake  # imported late, as open networks do not need it
        from pychain.p2p.membership.roster import Roster

        assert config.libp2p is None, "gossipsub would accept blocks from peers that have sent no hello"
        roster = Roster(config.membership, config.rulebook.spec, self.peers, ours)
        return ClosedHandshake(self.peers, self._entropy, ours, roster), roster

    def _make_dialler(self) -> None:
        """Create the part that finds a closed network's members again, unless only manual peers may be dialled."""
        self.dialler: MemberDialler | None = None
        if self.roster is not None and not self._config.connect_only:
            from pychain.p2p.membership.dialler import MemberDialler

            self.dialler = MemberDialler(self.roster, self.peers, self.slots)

    def _on_external_address(self, now: Now) -> None:
        """Log this node's new public addresses, and advertise them to libp2p peers."""
        peer_id = None if self._config.libp2p is None else self._config.libp2p.identity.peer_id
        for address in self.external.addresses:
            self.outbox.publish(Notice("info", f"the public address of this node is {Endpoint(address, peer_id)}"))
        if self.announcer is not None:
            self.announcer.refresh(now)

    def _on_peer_presence(self, has_peer: bool) -> None:
        self.mining.set_has_peer(has_peer)

    def _is_mining_wanted(self, now: Now) -> bool:
        return self.mining.is_wanted(now)

    def _make_transfer_relay(self) -> None:
        """Create the parts that announce, request and relay transfers."""
        ledger, peers, hides = self.ledger, self.peers, not self._config.rulebook.spec.dev
        self.transfer_announcer = announcer = TransferAnnouncer(
            peers,
            self._random(),
            ledger.mempool.by_txid,
            self.ping.ping,
            hides_origins=hides,
            trickle=self._config.trickle,
        )
        self.tracker = RequestTracker(peers, self._random(), limits.TX_TIMEOUT_NS)
        # Longer delays imitate Bitcoin Core, which has no fast links.
        self.fast_links = links = FastLinks(peers, announcer, is_offered=self._config.trickle <= 1)
        self.local_announcer = LocalAnnouncer(peers, announcer, links, self._random(), hides_origins=hides)
        self.recovery = TransferRecovery(peers, ledger, self.tracker.count_tracked)
        self.tracker.on_missed = self.recovery.on_missed
        self.mempool_download = MempoolDownload(ledger, self.tracker, self.recovery)
        self.mempool_upload = MempoolUpload(ledger, announcer, self.local_announcer)
        self.handshake.ours.named |= hello_value() | links.hello_value()
        self.transfer_gossip = TransferGossip(
            ledger, peers, self.misbehaviour, announcer, links, self.local_announcer, self.tracker, self.recovery
        )

    def _make_relay(self) -> None:
        """Create the parts that sync, announce and serve blocks."""
        spec, ledger, peers = self._config.rulebook.spec, self.ledger, self.peers
        self.relay = RelayManager(peers)
        self.tips = tips = TipAnnouncer(ledger, peers, self.relay)
        self.sync = SyncManager(peers, ledger, spec.spacing_s, spec.largest_block_bytes, tips.poll)
        self.sync.outage.expects_peers = self._has_addresses_to_dial
        self.sync.outage.download = self.mempool_download
        self.mempool_download.on_done = self.sync.outage.update
        self.compact = CompactBlocks(ledger, peers, self.misbehaviour, self.relay, self.sync, tips, self._entropy)
        self.serving = Serving(ledger, peers, self.compact.compact, self.compact.pushed_block, self.transfer_announcer)
        self.gossip = Gossip(
            ledger, peers, self.misbehaviour, self.relay, self.sync, tips, self.compact, self.transfer_gossip
        )

    def _make_warnings(self) -> None:
        """Create the part that warns when this node is cut off from the others."""
        self.network_warnings = NetworkWarnings(
            self.ledger,
            self.peers,
            self.clocks,
            ask_headers=self.sync.ask_headers,
            mines=self._is_mining_wanted,
            has_addresses=self._has_addresses_to_dial,
        )

    def _has_addresses_to_dial(self) -> bool:
        config = self._config
        if not self.slots.is_active:
            return False
        if self.slots.manual or (self.relays is not None and self.relays.wanted):
            return True
        knows_members = self.dialler is not None and self.dialler.has_addresses
        return not config.connect_only and bool(config.seeds or len(self.addresses) or knows_members)

    def _make_dht(self, config: Libp2pConfig) -> list[Manager]:
        """Create the libp2p managers for address advertising, the DHT, relays and AutoNAT, and return them."""
        genesis_hash = self._config.rulebook.spec.genesis_hash
        keys = [key_of(name.encode()) for name in provided_names(genesis_hash)]
        peers, libp2p_peers, outbox, entropy = self.peers, self.libp2p_peers, self.outbox, self._entropy
        whereabouts = config.whereabouts or AdvertisedAddresses(config.identity, config.addresses)
        self.announcer = announcer = Announcer(whereabouts, self.external, peers)
        dht = Kademlia(config.identity.peer_id, self._random(), whereabouts.all, keys.__contains__)
        announcer.listeners.append(dht.moved)
        self.relays = relays = Relays(config, self._config.agent, peers, libp2p_peers, announcer, outbox, entropy)

        def on_verdict(reached: bool, now: Now) -> None:
            relays.need_relay(not reached)
            self.external.set_reachable(reached, now)

        probe = ReachabilityProbe(config, self.handshake.ours, peers, libp2p_peers, outbox, entropy, on_verdict)
        self.external.on_reachability_reset = probe.reset_verdict
        managers: list[Manager] = [
            announcer,
            DhtMember(dht, genesis_hash, libp2p_peers, peers, self.addresses, announcer, asks=bool(config.bootstrap)),
            relays,
            probe,
        ]
        if config.serves_relay:
            from pychain.libp2p.relay_server import RelayServer  # imported late, as few nodes need it
            from pychain.node.libp2p.relay_service import RelayService

            server = RelayServer(config.identity, whereabouts.direct)
            announcer.listeners.append(lambda addresses: server.moved(whereabouts.direct))
            managers.append(RelayService(server, peers, libp2p_peers))
        return managers

    def _make_bridge(self, config: Libp2pConfig) -> GossipBridge:
        """Create the bridge to gossipsub."""
        return GossipBridge(
            Gossipsub(config.identity, self._random(), message_id),
            self.ledger,
            self.compact,
            self.sync,
            self.peers,
            self.libp2p_peers,
            self._random(),
        )

    def _make_app_digests(self) -> AppDigestManager:
        """Create the exchange of applications' digests, and announce it in our hello."""
        from pychain.p2p.app_digests import AppDigestManager  # imported late, as only nodes with applications need it

        manager = AppDigestManager(self.peers)
        self.handshake.ours.named |= manager.hello_value
        return manager

    def _make_subprotocols(self) -> SubprotocolManager:
        """Start the user's sub-protocols, and announce them in our hello."""
        from pychain.p2p.subprotocol_manager import SubprotocolManager  # imported late, as few nodes need it

        manager = SubprotocolManager(self.peers, self._config.subprotocols, self._entropy.bytes(16))
        self.handshake.ours.named |= manager.hello_value
        return manager

    def _make_attendance(self, roster: Roster) -> Attendance:
        """Create the exchange of reports on a closed network's members."""
        from pychain.p2p.membership.attendance import Attendance  # imported late, as open networks do not need it

        def best_header_of(peer_id: int) -> Entry | None:
            return self.queries.best_header_of(peer_id)

        return Attendance(
            roster,
            self.peers,
            self.handshake.ours,
            self.clocks,
            self.app_digests,
            best_header_of=best_header_of,
            ask_headers=self.sync.ask_headers,
        )

    def _make_protocol(self) -> None:
        """Register the managers of all sub-protocols, and create the peer protocol that dispatches messages to them."""
        config, peers = self._config, self.peers
        others = [make(Surroundings(peers, self._entropy, self._random())) for make in config.managers]
        managers: list[Manager] = [
            self.slots.half_open,
            self.handshake,
            self.slots,
            self.misbehaviour,
            self.ping,
            self.relay,
            self.transfer_announcer,
            self.fast_links,
            self.tracker,
            self.recovery,
            self.addresses,
            self.external,
            self.fees,
            self.sync,
            self.compact,
            self.local_announcer,
            self.serving,
            self.tips,
            self.gossip,
            self.transfer_gossip,
            self.mempool_download,
            self.mempool_upload,
            self.clocks,
            self.network_warnings,
            self.named_peers,
            self.upgrade_signalling,
            *others,
        ]
        if not config.mine_alone:
            managers.append(PeerPresence(self._on_peer_presence))
        managers += [each for each in (self.roster, self.dialler) if each is not None]
        # A packaged network cannot be closed, so a peer that claims otherwise must not cause a warning.
        if self.roster is not None or config.rulebook.spec.name not in PACKAGED_NETWORKS:
            managers.append(self.refusals)
        self.app_digests: AppDigestManager | None = None
        if config.runs_apps:
            self.app_digests = self._make_app_digests()
            managers.append(self.app_digests)
        self.attendance = None if self.roster is None else self._make_attendance(self.roster)
        if self.attendance is not None:
            managers.append(self.attendance)
        self.bridge: GossipBridge | None = None
        if config.libp2p is not None:
            self.bridge = self._make_bridge(config.libp2p)
            managers += [self.libp2p_peers, self.bridge, *self._make_dht(config.libp2p)]
        self.subprotocols = self._make_subprotocols() if config.subprotocols else None
        if self.subprotocols is not None:
            managers.append(self.subprotocols)
        private = {number: message for manager in others for number, message in manager.messages.items()}
        peers.codec = Codec(private) if private else config.codec
        for manager in managers:
            deadlines = self.message_deadlines if manager.polls_to_talk else self.deadlines
            manager.wakes_by(deadlines.add(manager))
        self.protocol = PeerProtocol(
            ChannelSelector(config.channel, config.other_channel, self._entropy),
            peers,
            self.misbehaviour,
            self.libp2p_peers,
            self.handshake,
            self.slots,
            self.network_warnings,
            managers,
        )

    def _make_others(self) -> None:
        """Create mining, the stored tables, the seeds, the request handlers and the queries."""
        config, ledger, peers, outbox = self._config, self.ledger, self.peers, self.outbox
        pace = Pace(config.rulebook.spec, config.mine_interval_s, self._random())
        effort = Effort(config.rulebook.spec.spacing_s, config.mine_load, mines_alone=config.mine_alone)
        self.mining = Mining(ledger, pace, config.mine_to, refreshes=config.refreshes_template, effort=effort)
        if config.membership is not None and config.membership.must_catch_up:
            effort.must_catch_up = True
            self.sync.outage.on_first_catch_up = self.mining.on_first_catch_up
        tables: dict[str, Table] = {"bans": self.misbehaviour, "anchors": self.slots.anchors}
        if self.dialler is not None:
            tables["members"] = self.dialler
        essentials = {}
        if self.attendance is not None:
            tables["member reports"] = self.attendance
            essentials["member reports"] = self.attendance.essentials
        self.tables = Tables(ledger, tables, {"addresses": self.addresses}, essentials)
        names = self._used_seeds()
        self.seeds = Seeds(names, self.addresses, self.slots, peers, outbox, self.deadlines, proxied=config.proxied)
        self.commit_pace = CommitPace(ledger, self.sync)
        self.blocks = BlockRequests(ledger, self.sync, pace, self.network_warnings.on_revert)
        self.requests = RequestHandlers(
            self.blocks,
            ledger,
            self.mining,
            self.slots,
            self.misbehaviour,
            self.ping,
            peers,
            self.relays,
            self.app_digests,
            self.roster,
            named_peers=self.named_peers,
            tables=self.tables,
            subprotocols=self.subprotocols,
            proxied=config.proxied,
        )
        self.warnings = self._list_warnings()
        self.queries = Queries(
            ledger,
            self.warnings,
            self.network_warnings,
            self.mining,
            self.sync,
            self.slots,
            self.misbehaviour,
            self.addresses,
            self.external,
            self.relays,
            peers,
            self.app_digests,
            self.roster,
            self.clocks,
            self.attendance,
            self.tables.keys,
            () if self.subprotocols is None else self.subprotocols.protocols,
        )

    def _list_warnings(self) -> WarningBoard:
        """Returns the board with every source of the node's warnings."""
        board = WarningBoard(
            self.ledger.stored_rules.warnings,
            self.ledger.finality.warnings,
            self.ledger.suspects.warnings,
            self.ledger.bodies.warnings,
            self.tables.warnings,
            self.sync.targets.warnings,
            self.network_warnings.legacy_peers.warnings,
            self.upgrade_signalling.warnings,
            self.clocks.warnings,
            self.network_warnings.warnings,
            self.mining.warnings,
            self.refusals.warnings,
            self.named_peers.warnings,
        )
        if self.relays is not None:
            board.add(self.relays.warnings)
        if self.roster is not None:
            board.add(self.roster.warnings)
        if self.subprotocols is not None:
            board.add(self.subprotocols.warnings)
        return board
