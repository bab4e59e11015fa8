"""Transfer gossip: passes transfers from peers to the mempool, and accepted transfers on to other peers."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from pychain.base.time import Now
from pychain.ledger.ledger import Ledger
from pychain.ledger.outcomes import Candidate, Outcomes
from pychain.ledger.pending import fee_rate
from pychain.p2p.manager import Handler, Manager
from pychain.p2p.messages import Fields, Txs
from pychain.p2p.misbehaviour import Misbehaviour, Offence
from pychain.p2p.own_transfers import OwnTransfers
from pychain.p2p.peer import Peer
from pychain.p2p.peers import Peers
from pychain.p2p.relay import RelayManager
from pychain.p2p.requests import RequestTracker


class TransferGossip(Manager):
    """Connects the managers that announce and request transfers with the ledger's intake."""

    def __init__(
        self,
        ledger: Ledger,
        peers: Peers,
        misbehaviour: Misbehaviour,
        relay: RelayManager,
        requests: RequestTracker,
        own: OwnTransfers,
    ) -> None:
        self._ledger = ledger
        self._pending = ledger.mempool.by_txid
        self._peers = peers
        self._misbehaviour = misbehaviour
        self._relay = relay
        self._requests = requests
        self._own = own

    def handlers(self) -> Mapping[type[Fields], Handler]:
        return {Txs: self._on_txs}

    def peer_closed(self, peer: Peer, now: Now) -> None:
        self._ledger.transfers.forget_peer(peer.peer_id)

    def on_inv(self, peer: Peer, txids: Sequence[bytes], now: Now) -> None:
        """Request the announced transfers that this node lacks."""
        self._relay.learned(peer.peer_id, txids)
        if self._own.held:
            self._own.heard(peer.peer_id, txids, now)
        unknown = self._ledger.transfers.unknown(txids)
        if unknown and peer.role.relays and not self._ledger.is_behind():
            self._requests.announced(peer.peer_id, unknown, now)

    def on_missing(self, peer: Peer, txids: Sequence[bytes], now: Now) -> None:
        """Request transfers from other peers, because this peer does not have them."""
        self._requests.missing(peer.peer_id, txids, now)

    def _on_txs(self, peer: Peer, txs: Txs, now: Now) -> None:
        if not self._ledger.is_behind():
            self._ledger.transfers.submit(txs.transactions, peer.peer_id)

    def react(self, outcomes: Outcomes, now: Now) -> None:
        """Act on the outcomes of a turn that concern transfers."""
        if outcomes.tips and not self._ledger.is_behind():
            for change in outcomes.tips:
                for block in change.connected:
                    self._relay.mined(block.txid_list())
        for arrival in outcomes.arrivals:
            self._relay.learned(arrival.peer, arrival.txids)
            self._requests.received(arrival.txids, now)
        for refusal in outcomes.refused:
            peer = None if refusal.peer is None else self._peers.get(refusal.peer)
            if peer is not None and refusal.is_offence:
                self._misbehaviour.offend(peer, Offence.INVALID_TRANSACTION, str(refusal.error), now)
        if outcomes.accepted:
            self._announce(outcomes.accepted, now)

    def _announce(self, accepted: list[Candidate], now: Now) -> None:
        news: list[tuple[bytes, int]] = []
        own: list[tuple[bytes, int]] = []
        for each in accepted:
            sender = None if each.peer is None else self._peers.get(each.peer)
            if sender is not None:
                sender.last_transaction_ns = now.mono_ns
            if each.transfer.txid in self._pending:
                (news if each.request is None else own).append((each.transfer.txid, fee_rate(each.transfer)))
        if news:
            self._relay.announce_transactions(news, now)
        if own:
            self._own.submitted(own, now)
