"""Compact block relay (BIP 152): a block is sent as its header and a 6-byte short id for each transaction.

The receiver rebuilds the block from its mempool, and requests the missing transactions with `get_block_txs`. If that
fails or takes too long, `sync` downloads the full block. So a compact block can only speed a block up; no block depends
on it.

We ask up to three peers to push new blocks to us unannounced (BIP 152's high-bandwidth mode), namely the peers that
most recently delivered a new block first. We push to every peer that asks.

Invariants:

- The mempool is searched only for a block whose header is valid, so an attacker needs proof of work to cause a search.
- A rebuilt block is used only if its body matches its header. A mismatch is not penalised, because short ids can
  collide. It only lowers the sender's rank, and further compact forms of that block from that peer are ignored.
- Each peer's compact block is rebuilt by itself. One that fails does not affect those of other peers.
- A block is pushed after its header and body commitment are checked, but before its signatures are. So a peer is not
  penalised for pushing a block that later proves invalid.
- At most one block is pushed for each height. Other blocks are announced by their headers.

See https://github.com/bitcoin/bips/blob/master/bip-0152.mediawiki. Unlike there, short ids are computed from this
chain's txids, and positions are absolute instead of differential.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from hashlib import sha256

from pychain import native
from pychain.base.codec import compact_size
from pychain.base.entropy import Entropy
from pychain.base.errors import DecodeError
from pychain.base.rate import TokenBucket
from pychain.base.rolling import drop_oldest
from pychain.base.time import Now
from pychain.chain.block import Block, decode_block
from pychain.chain.hashes import HASH_BYTES
from pychain.chain.header import Header, decode_header
from pychain.consensus.rules import RuleError
from pychain.consensus.semantic import check_body
from pychain.consensus.structure import find_unknown_rule
from pychain.consensus.upgrades import rules_at
from pychain.ledger.ledger import Ledger
from pychain.ledger.outcomes import HeaderList
from pychain.ledger.tree import Entry
from pychain.p2p import limits
from pychain.p2p.blocks.relay import RelayManager
from pychain.p2p.blocks.sync import SyncManager
from pychain.p2p.blocks.tip_announcer import TipAnnouncer
from pychain.p2p.connections.peer import Peer
from pychain.p2p.connections.peers import Peers
from pychain.p2p.limits import PREFILLED_BYTES
from pychain.p2p.manager import Handler, Manager
from pychain.p2p.messages import (
    BlockTxs,
    CompactBlock,
    Fields,
    GetBlockTxs,
    Kind,
    MessageType,
    Missing,
    Prefilled,
    PushBlocks,
)
from pychain.p2p.misbehaviour import Misbehaviour
from pychain.p2p.timers import Timers

SHORT_ID_BYTES = 6
_SIP_KEY_BYTES = 16
_FIRST_PASS_EXTRA = 500
"""The first pass of the mempool search covers this many more transactions than are missing. Each later pass doubles."""
_NOT_FOUND = -1
"""The result of `match_short_ids` for a short id that matches no transaction."""


def compact_block(block: Block, nonce: int, unknown: Iterable[int] = ()) -> CompactBlock:
    """Build the compact form of a block.

    nonce: the salt of the short ids.
    unknown: the ascending positions (above 0) of transactions that the receiver probably lacks. They are prefilled as
        long as they fit in `PREFILLED_BYTES`. The coinbase is always prefilled.
    """
    prefilled: list[Prefilled] = []
    size = 0
    for position in (0, *unknown):
        raw = block.raw[block.offsets[position] : block.offsets[position + 1]]
        size += len(raw)
        # The first transaction, the coinbase, is included whatever its size, because no mempool has it.
        if prefilled and size > PREFILLED_BYTES:
            break
        prefilled.append(Prefilled(position, raw))
    # Collect the runs of txids between the prefilled transactions. Only these get short ids.
    others = []
    start = 0
    for each in prefilled:
        others.append(block.txids[start : HASH_BYTES * each.position])
        start = HASH_BYTES * (each.position + 1)
    others.append(block.txids[start:])
    txids = b"".join(others)
    short_ids = txids and native.short_ids(sip_key(block.header.raw, nonce), txids)
    return CompactBlock(block.header.raw, nonce, short_ids, tuple(prefilled))


class PartialBlock:
    """A block that is being rebuilt from its compact form."""

    def __init__(self, compact: CompactBlock, likely: Header | None = None) -> None:
        """Place the prefilled transactions. Raises `DecodeError` if the compact block is malformed.

        likely: a decoded header that is reused if it is this block's, which saves hashing it again.
        """
        self.header = likely if likely is not None and likely.raw == compact.header else decode_header(compact.header)
        self._nonce = compact.nonce
        self._short_ids = compact.short_ids
        count, rest = divmod(len(compact.short_ids), SHORT_ID_BYTES)
        if rest:
            raise DecodeError("the last short id of a compact block is cut off")
        self._transactions: list[bytes | None] = [None] * (count + len(compact.prefilled))
        last = -1
        for prefilled in compact.prefilled:
            if not last < prefilled.position < len(self._transactions):
                raise DecodeError("the transactions of a compact block are out of order or out of place")
            last = prefilled.position
            self._transactions[last] = prefilled.raw

    def fill(self, txids: bytes | bytearray, raw_of: Callable[[bytes], bytes | None]) -> bool:
        """Fill in the block's transactions from the mempool, by matching short ids.

        txids: the mempool's txids, concatenated, with the newest last.
        raw_of: returns the bytes of the transaction with a given txid, or None.

        Returns False if the block has two equal short ids, in which case the full block must be downloaded. Otherwise
        returns True, even if transactions are still `missing`.
        """
        if not self._short_ids:
            return True
        wanted, short_ids, key = self.missing, self._short_ids, sip_key(self.header.raw, self._nonce)
        # Search from the newest transaction backwards, and stop once all are found. A block mostly holds recent
        # transactions, so a backlog of old, cheap ones adds no time. The search can miss a collision with an older
        # transaction, as in Bitcoin Core. A wrong match is caught by the body check in `block`.
        end, length = len(txids), HASH_BYTES * (len(wanted) + _FIRST_PASS_EXTRA)
        while True:
            start = max(0, end - length)
            with memoryview(txids)[start:end] as latest:
                found = native.match_short_ids(short_ids, key, latest)
            if found is None:
                return False
            for position, index in zip(wanted, found, strict=True):
                # A negative index means no match or several matches.
                if index >= 0:
                    at = start + HASH_BYTES * index
                    self._transactions[position] = raw_of(bytes(txids[at : at + HASH_BYTES]))
            # A short id that matched several transactions is not searched for again. It stays missing.
            left = [number for number, index in enumerate(found) if index == _NOT_FOUND]
            if start == 0 or not left:
                return True
            wanted = [wanted[number] for number in left]
            short_ids = b"".join([short_ids[SHORT_ID_BYTES * at : SHORT_ID_BYTES * (at + 1)] for at in left])
            end, length = start, 2 * length

    @property
    def missing(self) -> list[int]:
        """The positions in the block of the transactions that are still missing."""
        return [position for position, raw in enumerate(self._transactions) if raw is None]

    def complete(self, transactions: Sequence[bytes]) -> None:
        """Fill in the missing transactions, given in block order. Raises `DecodeError` if their number is wrong."""
        missing = self.missing
        if len(transactions) != len(missing):
            raise DecodeError(f"{len(transactions)} transactions of a block came, {len(missing)} were requested")
        for position, raw in zip(missing, transactions, strict=True):
            self._transactions[position] = raw

    def block(self) -> Block | None:
        """Assemble the block. Call this only when no transaction is missing.

        Returns None if the body does not match the header, because of a short id collision or a dishonest sender.
        """
        raws = [raw for raw in self._transactions if raw is not None]
        return matching_block(self.header.raw + compact_size(len(raws)) + b"".join(raws), self.header)


def matching_block(raw: bytes, header: Header | None = None) -> Block | None:
    """Decode a block. Returns None if it is malformed, or if its body does not match its header."""
    try:
        block = decode_block(raw, header)
        check_body(block)
    except (DecodeError, RuleError):
        return None
    return block


def sip_key(header: bytes, nonce: int) -> bytes:
    """Returns the SipHash key from which the short ids of a compact block are computed."""
    return sha256(header + nonce.to_bytes(8, "little")).digest()[:_SIP_KEY_BYTES]


# --- relay of compact blocks

PUSHED_BLOCKS = 4
"""How many pushed blocks are kept. Peers request their transactions before we have verified and stored them."""
MAX_INCOMPLETE = 8
"""The most blocks that wait for missing transactions at the same time. There is rarely more than one."""


class CompactBlocks(Manager):
    """Rebuilds the compact blocks that peers send, and pushes new blocks to the peers that asked for that."""

    talks = frozenset((CompactBlock, GetBlockTxs, BlockTxs, PushBlocks))
    """These messages need no full turn. A new header or a completed block requests one through the ledger."""

    def __init__(
        self,
        ledger: Ledger,
        peers: Peers,
        misbehaviour: Misbehaviour,
        relay: RelayManager,
        sync: SyncManager,
        announcer: TipAnnouncer,
        entropy: Entropy,
    ) -> None:
        self._ledger = ledger
        self._tree = ledger.tree
        self._mempool = ledger.mempool
        self._peers = peers
        self._misbehaviour = misbehaviour
        self._relay = relay
        self._sync = sync
        self._announcer = announcer
        self._entropy = entropy
        self._push_allowance = TokenBucket(limits.new_blocks_pace(is_dev=ledger.tree.rulebook.spec.dev), 0)
        self._request_allowances: dict[int, TokenBucket] = {}
        """The pace of our `get_block_txs`, for each peer that has been sent one."""
        self._subscribe_allowance = TokenBucket(limits.PUSH_BLOCKS_PACE, 0)
        self._incomplete: dict[bytes, dict[int, PartialBlock]] = {}
        """The blocks whose missing transactions are requested, by block hash and then by the peer that was asked."""
        self._timers: Timers[bytes] = Timers()
        self._pushing: dict[int, bool] = {}
        """The peers that we asked to push blocks, mapped to True if outbound. The most recent to deliver is last."""
        self._subscribers: dict[int, Peer] = {}
        """The peers that asked us to push blocks to them."""
        self._pushed: dict[bytes, Block] = {}
        """The blocks that were recently pushed to peers, by hash."""
        self._pushed_height = 0

    def handlers(self) -> Mapping[type[Fields], Handler]:
        return {
            CompactBlock: self._on_compact_block,
            GetBlockTxs: self._on_get_block_txs,
            BlockTxs: self._on_block_txs,
            PushBlocks: self._on_push_blocks,
        }

    def peer_closed(self, peer: Peer, now: Now) -> None:
        """Forget a peer. A block whose transactions were requested only from that peer is left to `sync`."""
        self._pushing.pop(peer.peer_id, None)
        self._subscribers.pop(peer.peer_id, None)
        self._request_allowances.pop(peer.peer_id, None)
        for block_hash in list(self._incomplete):
            self._drop_partial(block_hash, peer.peer_id)

    # --- from peers

    def _on_compact_block(self, peer: Peer, message: CompactBlock, now: Now) -> None:
        """Handle a compact block: rebuild it if its header is known, and otherwise queue the header for validation."""
        # Several peers push each block, so this header is often our best header already.
        partial = PartialBlock(message, self._tree.best_header.header)
        header = partial.header
        asked = peer.peer_id in self._pushing or self._sync.was_asked(header.hash, peer.peer_id)
        if not asked and self._misbehaviour.charge_unrequested(peer, "compact blocks that were not asked for", now):
            return
        self._relay.mark_known(peer.peer_id, (header.hash,))
        entry = self._tree.get(header.hash)
        if entry is None:
            self._ledger.headers.submit(HeaderList(peer.peer_id, (header,), attachment=partial))
            return
        self._start_rebuild(entry, peer, partial, now)
        # A peer that has pushed a block does not announce it as well, and it may be our only honest source.
        if self._lacks_body(entry):
            self._sync.on_block_offered(entry.hash, peer.peer_id)

    def on_headers_checked(self, checked: Iterable[HeaderList], now: Now) -> None:
        """Start to rebuild the compact blocks that were waiting for their headers, if those headers were accepted."""
        for headers in checked:
            if isinstance(headers.attachment, PartialBlock) and headers.peer is not None:
                peer, entry = self._peers.get(headers.peer), self._tree.get(headers.headers[-1].hash)
                if peer is not None and entry is not None:
                    self._start_rebuild(entry, peer, headers.attachment, now)

    def on_gossiped_block(self, entry: Entry, peer: Peer, partial: PartialBlock, now: Now) -> bool:
        """Rebuild a compact block that arrived over gossipsub from the mempool alone. Its header must be valid.

        The peer is neither asked for missing transactions nor blamed, because it may have forwarded the message without
        checking the body. Returns False if the body was found not to match the header.
        """
        if not (self._lacks_body(entry) and self._could_be_tip(entry)):
            return True
        if not partial.fill(self._mempool.packed_txids, self._mempool_bytes) or partial.missing:
            return True
        block = partial.block()
        if block is not None:
            self._accept_rebuilt(entry, block, peer, now)
        return block is not None

    def _lacks_body(self, entry: Entry) -> bool:
        return not (self._ledger.bodies.is_stored_or_verifying(entry) or entry.invalid)

    def _could_be_tip(self, entry: Entry) -> bool:
        """Whether a block has more work than the tip, and the bodies of all its ancestors are there."""
        return self._tree.outweighs_tip(entry) and (parent := entry.parent) is not None and parent.linked

    def _start_rebuild(self, entry: Entry, peer: Peer, partial: PartialBlock, now: Now) -> None:
        """Rebuild a compact block from the mempool, and request its missing transactions from `peer`.

        Falls back to the full block. Does nothing if the block is not needed, or if the peer has sent it before.
        """
        block_hash, peer_id = entry.hash, peer.peer_id
        if not self._lacks_body(entry):
            return
        # Searching the mempool is expensive. A peer gets one search for a block, and for an unrequested block only if
        # it could become our tip right away.
        if peer_id in self._incomplete.get(block_hash, ()) or not self._sync.may_rebuild(block_hash, peer_id):
            return
        if not (self._could_be_tip(entry) or self._sync.was_asked(block_hash, peer_id)):
            return
        if not partial.fill(self._mempool.packed_txids, self._mempool_bytes):
            self._sync.on_wrong_rebuild(block_hash, peer_id)
        elif not (missing := partial.missing):
            self._finish_rebuild(entry, peer, partial, now)
        elif len(missing) > limits.MAX_BLOCK_TXS or not self._take_request_slot(block_hash, peer, now):
            self._sync.ask_in_full(block_hash, peer_id)
        else:
            self._incomplete.setdefault(block_hash, {})[peer_id] = partial
            # Keep sync from requesting the full block in the meantime.
            if self._sync.may_wait_for(block_hash, peer_id):
                self._ledger.bodies.expect(block_hash)
            # The timeout runs from the first request, so further peers cannot extend it.
            if block_hash not in self._timers:
                self._timers.set(block_hash, now.mono_ns + limits.COMPACT_TIMEOUT_NS)
                self.wake(now.mono_ns + limits.COMPACT_TIMEOUT_NS)
            self._peers.send(peer_id, GetBlockTxs(block_hash, tuple(missing)))

    def _mempool_bytes(self, txid: bytes) -> bytes | None:
        """Returns the bytes of a mempool transaction, or None if it is not in the mempool."""
        pending = self._mempool.get(txid)
        return None if pending is None else pending.transfer.raw

    def _take_request_slot(self, block_hash: bytes, peer: Peer, now: Now) -> bool:
        """Returns True if a `get_block_txs` may be sent to `peer` now, and counts it against the peer's rate limit."""
        if peer.peer_id not in self._request_allowances:
            self._request_allowances[peer.peer_id] = TokenBucket(limits.GET_BLOCK_TXS_PACE, now.mono_ns)
        return self._has_free_slot(block_hash, peer) and self._request_allowances[peer.peer_id].take(1, now.mono_ns)

    def _has_free_slot(self, block_hash: bytes, peer: Peer) -> bool:
        """Whether `peer` can be one of the `COMPACT_SOURCES` peers that are asked for a block's transactions."""
        sources = self._incomplete.get(block_hash)
        if sources is None:
            return len(self._incomplete) < MAX_INCOMPLETE
        others = [other for peer_id in sources if (other := self._peers.get(peer_id)) is not None]
        # One slot is reserved for an outbound peer, so that an attacker's inbound connections cannot take all slots and
        # stall the block.
        has_outbound = not peer.inbound or any(not other.inbound for other in others)
        return len(sources) < limits.COMPACT_SOURCES - (not has_outbound)

    def _on_block_txs(self, peer: Peer, message: BlockTxs, now: Now) -> None:
        """Complete a compact block with the transactions that we requested from this peer."""
        entry = self._tree.get(message.block)
        partial = self._incomplete.get(message.block, {}).get(peer.peer_id)
        # Another peer has probably completed the block first, so the message only counts against the rate limit.
        if entry is None or partial is None:
            self._misbehaviour.charge_unrequested(peer, "transactions of a block that were not asked for", now)
            return
        partial.complete(message.transactions)
        self._finish_rebuild(entry, peer, partial, now)

    def _finish_rebuild(self, entry: Entry, peer: Peer, partial: PartialBlock, now: Now) -> None:
        """Assemble a block that has all its transactions, and accept it if it matches its header."""
        block = partial.block()
        if block is None:
            # This may be a short id collision, so the peer is not penalised.
            self._drop_partial(entry.hash, peer.peer_id)
            self._sync.on_wrong_rebuild(entry.hash, peer.peer_id)
        else:
            self._accept_rebuilt(entry, block, peer, now)

    def _accept_rebuilt(self, entry: Entry, block: Block, peer: Peer, now: Now) -> None:
        """Push a rebuilt block to peers, and queue it for verification."""
        self._stop_waiting(entry.hash)
        # Push before verifying, so that signature checks do not add a delay at every hop.
        self._push(entry, block, now)
        # `asked` exempts the peer from a penalty if the block is invalid, because it may have pushed the block
        # unverified too.
        self._ledger.bodies.verify(entry, block.raw, peer.peer_id, asked=True)
        self._sync.on_block_received(entry.hash, len(block.raw), peer.peer_id)

    def _stop_waiting(self, block_hash: bytes) -> None:
        """Stop waiting for the missing transactions of a block."""
        self._incomplete.pop(block_hash, None)
        self._timers.cancel(block_hash)
        self._ledger.bodies.no_longer_expect(block_hash)

    def _drop_partial(self, block_hash: bytes, peer_id: int) -> None:
        """Stop waiting for a block's transactions from one peer. Other peers that were asked may still send them."""
        sources = self._incomplete.get(block_hash)
        if sources is not None and sources.pop(peer_id, None) is not None and not sources:
            self._stop_waiting(block_hash)

    def poll(self, now: Now) -> None:
        """Download in full the blocks whose missing transactions have not arrived in time."""
        for block_hash in self._timers.due(now.mono_ns):
            # A peer that is sending the transactions may finish. Sync no longer waits for it, and asks other peers.
            stalled = [peer_id for peer_id in self._incomplete[block_hash] if not self._is_sending_txs(peer_id)]
            self._timers.set(block_hash, now.mono_ns + limits.COMPACT_TIMEOUT_NS)
            self._ledger.bodies.no_longer_expect(block_hash)
            for peer_id in stalled:
                self._drop_partial(block_hash, peer_id)
            self._sync.on_rebuild_timeout(block_hash, stalled)

    def _is_sending_txs(self, peer_id: int) -> bool:
        peer = self._peers.get(peer_id)
        return peer is not None and peer.arriving(MessageType.BLOCK_TXS) > 0

    def deadline(self) -> int | None:
        return self._timers.deadline()

    # --- to peers

    def _on_push_blocks(self, peer: Peer, message: PushBlocks, now: Now) -> None:
        if message.on:
            self._subscribers[peer.peer_id] = peer
        else:
            self._subscribers.pop(peer.peer_id, None)

    def on_full_block(self, entry: Entry, block: Block, now: Now) -> None:
        """Stop rebuilding a block whose matching body has arrived, and push it if it could become our tip."""
        self._stop_waiting(entry.hash)
        if self._could_be_tip(entry):
            self._push(entry, block, now)

    def on_local_block(self, entry: Entry, raw: bytes, now: Now) -> None:
        """Push a block that was mined or submitted here, if it could become our tip and matches its header."""
        if self._may_push(entry) and (block := matching_block(raw, entry.header)) is not None:
            self.on_full_block(entry, block, now)

    def _may_push(self, entry: Entry) -> bool:
        """Whether a block is worth pushing: it outweighs the tip, is higher than the last pushed block, and we are
        synced.
        """
        if not self._subscribers or entry.height <= self._pushed_height or self._ledger.is_behind():
            return False
        return self._tree.outweighs_tip(entry)

    def _push(self, entry: Entry, block: Block, now: Now) -> None:
        """Send a block in compact form to the peers that asked for pushes, unless they have it or lack its parent."""
        if not self._may_push(entry):
            return
        rules = rules_at(self._tree.rulebook.spec, entry.height)
        if len(block.raw) > rules.max_block_bytes:
            return
        if find_unknown_rule(rules, block) is not None:
            return  # peers of our version could not use the block, and older ones would penalise us
        if not self._push_allowance.take(1, now.mono_ns):
            return  # over the rate limit, so the block will be announced by its header instead
        self._pushed_height = entry.height
        self._pushed[entry.hash] = block
        drop_oldest(self._pushed, keep=PUSHED_BLOCKS)
        txids = block.txid_list()
        # Peers probably lack the transactions that our own mempool lacks. Prefilling them saves a round trip.
        unknown = [position for position in range(1, block.count) if txids[position] not in self._mempool]
        message = self.compact(block, unknown)
        extends_announced = entry.parent is self._announcer.announced
        for peer_id, peer in self._subscribers.items():
            # A peer that lacks the parent's header counts the block as an offence, and we would not announce it again
            # when it becomes our tip.
            has_parent = not peer.header_gap and (extends_announced or self._relay.knows(peer_id, entry.prev_hash))
            if has_parent and not self._relay.knows(peer_id, entry.hash):
                self._peers.send(peer_id, message)
                self._relay.mark_known(peer_id, (entry.hash,))

    def restart(self) -> None:
        """Forget the pushed blocks after the block tree has dropped headers, so that those heights are free again."""
        self._pushed.clear()
        self._pushed_height = self._tree.tip.height

    def pushed_block(self, block_hash: bytes) -> Block | None:
        """Returns a recently pushed block, which may not be verified yet, or None."""
        return self._pushed.get(block_hash)

    def compact(self, block: Block, unknown: Sequence[int] = ()) -> CompactBlock:
        """Build the compact form of a block with a random nonce, prefilling transactions at the `unknown` positions."""
        return compact_block(block, int.from_bytes(self._entropy.bytes(8), "big"), unknown)

    def _on_get_block_txs(self, peer: Peer, request: GetBlockTxs, now: Now) -> None:
        """Send the requested transactions of a recent block, or `missing` if it is not cached or the peer's queue is
        full.

        Raises `DecodeError` if a position is out of range.
        """
        block = self._pushed.get(request.block) or self._ledger.bodies.get_cached(request.block)
        if block is None or self._peers.is_paused(peer):
            self._peers.send(peer.peer_id, Missing(Kind.BLOCK, (request.block,)))
            return
        if max(request.positions) >= block.count:
            raise DecodeError(f"transaction {max(request.positions)} of a block with {block.count} was requested")
        raws = [block.raw[block.offsets[at] : block.offsets[at + 1]] for at in request.positions]
        self._peers.send(peer.peer_id, BlockTxs(request.block, tuple(raws)))

    def on_first_delivery(self, peer: Peer, now: Now) -> None:
        """Ask a peer that delivered a new block first to push future blocks to us.

        If that makes too many pushing peers, the one whose last delivery is the oldest is asked to stop.
        """
        # Popping and reinserting makes this peer the most recent. A peer that already pushes needs no message.
        if self._pushing.pop(peer.peer_id, None) is None:
            if not self._subscribe_allowance.take(1, now.mono_ns):
                return
            self._peers.send(peer.peer_id, PushBlocks(on=True))
        self._pushing[peer.peer_id] = not peer.inbound
        if len(self._pushing) > limits.PUSHING_PEERS:
            # The last outbound peer is never replaced, because an attacker can open inbound connections at will.
            is_last_outbound = sum(self._pushing.values()) == 1
            oldest = next(peer_id for peer_id, outbound in self._pushing.items() if not (outbound and is_last_outbound))
            del self._pushing[oldest]
            self._peers.send(oldest, PushBlocks(on=False))
