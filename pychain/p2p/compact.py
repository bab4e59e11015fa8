"""Compact blocks (BIP 152): a block as its header and 6 bytes for each transaction, from which a node that has the
transactions can make it.

https://github.com/bitcoin/bips/blob/master/bip-0152.mediawiki; the differences are that a short id comes from a txid of
this chain, and that positions are absolute.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from hashlib import sha256

from pychain import native
from pychain.base.codec import compact_size
from pychain.base.entropy import Entropy
from pychain.base.errors import DecodeError
from pychain.base.rate import TokenBucket
from pychain.base.time import Now
from pychain.chain.block import Block, decode_block
from pychain.chain.hashes import HASH_BYTES
from pychain.chain.header import Header, decode_header
from pychain.consensus.rules import RuleError
from pychain.consensus.semantic import check_body
from pychain.consensus.structure import later_rule
from pychain.consensus.upgrades import rules_at
from pychain.ledger.ledger import Ledger
from pychain.ledger.outcomes import HeaderList
from pychain.ledger.tree import Entry
from pychain.p2p import limits
from pychain.p2p.limits import PREFILLED_BYTES
from pychain.p2p.manager import Handler, Manager
from pychain.p2p.messages import BlockTxs, CompactBlock, Fields, GetBlockTxs, Kind, Missing, Prefilled, PushBlocks
from pychain.p2p.misbehaviour import Misbehaviour
from pychain.p2p.peer import Peer
from pychain.p2p.peers import Peers
from pychain.p2p.relay import RelayManager
from pychain.p2p.sync import SyncManager
from pychain.p2p.timers import Timers
from pychain.p2p.tip_announcer import TipAnnouncer

SHORT_ID_BYTES = 6
_SIP_KEY_BYTES = 16
_LATEST = 500
"""The search for short ids begins with this many more transactions than are wanted, and goes on with twice as many."""
_NOT_FOUND = -1
"""The answer of `match_short_ids` for a short id that no transaction has."""


def compact_block(block: Block, nonce: int, unknown: Iterable[int] = ()) -> CompactBlock:
    """The compact form of a block. The coinbase is always sent along, and of the transactions at the `unknown`
    positions after it, ascending, as many as fit in `PREFILLED_BYTES`.
    """
    prefilled: list[Prefilled] = []
    size = 0
    for position in (0, *unknown):
        raw = block.raw[block.offsets[position] : block.offsets[position + 1]]
        size += len(raw)
        if prefilled and size > PREFILLED_BYTES:
            break
        prefilled.append(Prefilled(position, raw))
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
    """A block that is being made from its compact form."""

    def __init__(self, compact: CompactBlock, likely: Header | None = None) -> None:
        """Raises `DecodeError` where this is no compact block. `likely`: a header that saves hashing its own."""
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
        """Take the transactions that are at hand: `txids` are the ids of some, 32 bytes each, the latest last. False
        where two of the block have the same short id, so that only the whole block helps.

        The latest are looked at first, and no more once all are found: a block takes most of what came since the one
        before it, so this takes no longer where many cheaper ones have been waiting. An older one with the same short
        id as one that was found goes unseen, as in Bitcoin Core; then the body does not match.
        """
        if not self._short_ids:
            return True
        wanted, short_ids, key = self.missing, self._short_ids, sip_key(self.header.raw, self._nonce)
        end, length = len(txids), HASH_BYTES * (len(wanted) + _LATEST)
        while True:
            start = max(0, end - length)
            with memoryview(txids)[start:end] as latest:
                found = native.match_short_ids(short_ids, key, latest)
            if found is None:
                return False
            for position, index in zip(wanted, found, strict=True):
                if index >= 0:
                    at = start + HASH_BYTES * index
                    self._transactions[position] = raw_of(bytes(txids[at : at + HASH_BYTES]))
            left = [number for number, index in enumerate(found) if index == _NOT_FOUND]
            if start == 0 or not left:
                return True
            wanted = [wanted[number] for number in left]
            short_ids = b"".join([short_ids[SHORT_ID_BYTES * at : SHORT_ID_BYTES * (at + 1)] for at in left])
            end, length = start, 2 * length

    @property
    def missing(self) -> list[int]:
        """The positions of the transactions that are not here yet."""
        return [position for position, raw in enumerate(self._transactions) if raw is None]

    def complete(self, transactions: Sequence[bytes]) -> None:
        """Take the transactions that were missing, in order. Raises `DecodeError` where they are not as many."""
        missing = self.missing
        if len(transactions) != len(missing):
            raise DecodeError(f"{len(transactions)} transactions of a block came, {len(missing)} were requested")
        for position, raw in zip(missing, transactions, strict=True):
            self._transactions[position] = raw

    def block(self) -> Block | None:
        """The block, once nothing is missing; None where these are not the transactions to which its header commits: a
        short id meant another one, or the sender lies.
        """
        raws = [raw for raw in self._transactions if raw is not None]
        return matching_block(self.header.raw + compact_size(len(raws)) + b"".join(raws), self.header)


def matching_block(raw: bytes, header: Header | None = None) -> Block | None:
    """The decoded block, None where its body is not the one to which its header commits."""
    try:
        block = decode_block(raw, header)
        check_body(block)
    except (DecodeError, RuleError):
        return None
    return block


def sip_key(header: bytes, nonce: int) -> bytes:
    """The key of the short ids of a compact block."""
    return sha256(header + nonce.to_bytes(8, "little")).digest()[:_SIP_KEY_BYTES]


# Compact blocks: new blocks go from node to node in one hop, mostly without their transactions (BIP 152).
#
# We ask up to three peers to push new blocks to us: those that lately brought us blocks first. Whoever asks us gets
# them pushed, once header rules, proof of work and body are checked, and before signatures are: so a block that proves
# invalid later is not held against the peer that pushed it. One block a height is pushed; all others are announced by
# their headers.

PUSHED_BLOCKS = 4
"""The last blocks that we pushed: peers ask for their transactions before they are verified here."""
MAX_INCOMPLETE = 8
"""Blocks that are being completed at the same time; there is rarely more than one."""


class CompactBlocks(Manager):
    """Makes blocks from compact ones, and pushes blocks."""

    talks = frozenset((CompactBlock, GetBlockTxs, BlockTxs, PushBlocks))
    """A new header or a complete block wakes those who have to do with it."""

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
        self._pushes = TokenBucket(limits.new_blocks_pace(is_dev=ledger.tree.rulebook.spec.dev), 0)
        self._requests = TokenBucket(limits.GET_BLOCK_TXS_PACE, 0)
        self._changes = TokenBucket(limits.PUSH_BLOCKS_PACE, 0)
        self._incomplete: dict[bytes, dict[int, PartialBlock]] = {}
        """Blocks whose missing transactions are requested: by hash, then by the peer that is asked."""
        self._timers: Timers[bytes] = Timers()
        self._pushing: dict[int, bool] = {}
        """Peers that we asked to push blocks to us, the one that did so first least recently first; True if
        outbound."""
        self._listeners: dict[int, Peer] = {}
        """Peers that asked us to push."""
        self._pushed: dict[bytes, Block] = {}
        self._pushed_height = 0

    def handlers(self) -> Mapping[type[Fields], Handler]:
        return {
            CompactBlock: self._on_compact_block,
            GetBlockTxs: self._on_get_block_txs,
            BlockTxs: self._on_block_txs,
            PushBlocks: self._on_push_blocks,
        }

    def peer_closed(self, peer: Peer, now: Now) -> None:
        self._pushing.pop(peer.peer_id, None)
        self._listeners.pop(peer.peer_id, None)
        for block_hash in [block_hash for block_hash, sources in self._incomplete.items() if peer.peer_id in sources]:
            del self._incomplete[block_hash][peer.peer_id]
            if not self._incomplete[block_hash]:
                self._give_up(block_hash)

    # --- from peers

    def _on_compact_block(self, peer: Peer, message: CompactBlock, now: Now) -> None:
        partial = PartialBlock(message, self._tree.best_header.header)  # several peers push each block
        header = partial.header
        asked = peer.peer_id in self._pushing or self._sync.was_asked(header.hash, peer.peer_id)
        if not asked and self._misbehaviour.floods(peer, "compact blocks that were not asked for", now):
            return
        self._relay.learned_blocks(peer.peer_id, (header.hash,))
        entry = self._tree.get(header.hash)
        if entry is None:
            self._ledger.headers.submit(HeaderList(peer.peer_id, (header,), attachment=partial))
        else:
            self._take(entry, peer, partial, now)

    def headers_checked(self, checked: Iterable[HeaderList], now: Now) -> None:
        """Go on with the compact blocks whose headers are valid."""
        for headers in checked:
            if isinstance(headers.attachment, PartialBlock) and headers.peer is not None:
                peer, entry = self._peers.get(headers.peer), self._tree.get(headers.headers[-1].hash)
                if peer is not None and entry is not None:
                    self._take(entry, peer, headers.attachment, now)

    def gossiped(self, entry: Entry, peer: Peer, partial: PartialBlock, now: Now) -> None:
        """A compact block came another way, and its header is valid. Only a full peer can be asked for the rest."""
        self._take(entry, peer, partial, now)

    def _take(self, entry: Entry, peer: Peer, partial: PartialBlock, now: Now) -> None:
        """Make the block, or request what is missing, unless the block is of no use."""
        if self._ledger.bodies.is_settled(entry) or entry.invalid:
            return
        leads_on = self._tree.outweighs_tip(entry) and (parent := entry.parent) is not None and parent.linked
        if not (leads_on or self._sync.was_asked(entry.hash, peer.peer_id)):
            return
        missing = partial.missing if partial.fill(self._mempool.packed_txids, self._raw) else None
        if missing is None or len(missing) > limits.MAX_BLOCK_TXS:
            self._sync.fetch_whole(entry.hash)
        elif not missing:
            self._complete(entry, peer, partial, now)
        elif not self._has_place(entry.hash, peer):
            return
        elif not self._requests.take(1, now.mono_ns):
            if entry.hash not in self._incomplete:
                self._sync.fetch_whole(entry.hash)
        else:
            self._incomplete.setdefault(entry.hash, {})[peer.peer_id] = partial
            self._ledger.bodies.expect(entry.hash)
            if entry.hash not in self._timers:
                self._timers.set(entry.hash, now.mono_ns + limits.COMPACT_TIMEOUT_NS)
                self.wake(now.mono_ns + limits.COMPACT_TIMEOUT_NS)
            self._peers.send(peer.peer_id, GetBlockTxs(entry.hash, tuple(missing)))

    def _raw(self, txid: bytes) -> bytes | None:
        pending = self._mempool.get(txid)
        return None if pending is None else pending.transfer.raw

    def _has_place(self, block_hash: bytes, peer: Peer) -> bool:
        """Whether this peer may be asked for what a block lacks: one place of three is kept for an outbound peer."""
        sources = self._incomplete.get(block_hash)
        if sources is None:
            return len(self._incomplete) < MAX_INCOMPLETE
        others = [other for peer_id in sources if (other := self._peers.get(peer_id)) is not None]
        has_outbound = not peer.inbound or any(not other.inbound for other in others)
        return peer.peer_id not in sources and len(sources) < limits.COMPACT_SOURCES - (not has_outbound)

    def _on_block_txs(self, peer: Peer, message: BlockTxs, now: Now) -> None:
        entry = self._tree.get(message.block)
        partial = self._incomplete.get(message.block, {}).get(peer.peer_id)
        if entry is None or partial is None:  # too late, probably
            self._misbehaviour.floods(peer, "transactions of a block that were not asked for", now)
            return
        partial.complete(message.transactions)
        self._complete(entry, peer, partial, now)

    def _complete(self, entry: Entry, peer: Peer, partial: PartialBlock, now: Now) -> None:
        """Every transaction is here: push the block on, and verify it."""
        block = partial.block()
        self._settle(entry.hash)
        if block is None:
            self._sync.fetch_whole(entry.hash)
            return
        self._push(entry, block, now)
        self._ledger.bodies.verify(entry, block.raw, peer.peer_id, asked=True)
        self._sync.block_arrived(entry.hash, len(block.raw), peer.peer_id)

    def _settle(self, block_hash: bytes) -> None:
        self._incomplete.pop(block_hash, None)
        self._timers.cancel(block_hash)
        self._ledger.bodies.no_longer_expect(block_hash)

    def _give_up(self, block_hash: bytes) -> None:
        stalled = list(self._incomplete.get(block_hash, ()))
        self._settle(block_hash)
        self._sync.fetch_whole(block_hash, stalled)

    def poll(self, now: Now) -> None:
        """Give up blocks that are not complete in time."""
        for block_hash in self._timers.due(now.mono_ns):
            self._give_up(block_hash)

    def deadline(self) -> int | None:
        return self._timers.deadline()

    # --- to peers

    def _on_push_blocks(self, peer: Peer, message: PushBlocks, now: Now) -> None:
        if message.on:
            self._listeners[peer.peer_id] = peer
        else:
            self._listeners.pop(peer.peer_id, None)

    def offer(self, entry: Entry, raw: bytes, now: Now) -> None:
        """A whole block with a valid header came in, or was mined here: push it if it leads on and its body matches."""
        self._settle(entry.hash)
        if self._may_push(entry) and entry.parent is not None and entry.parent.linked:
            block = matching_block(raw, entry.header)
            if block is not None:
                self._push(entry, block, now)

    def _may_push(self, entry: Entry) -> bool:
        if not self._listeners or entry.height <= self._pushed_height or self._ledger.is_behind():
            return False
        return self._tree.outweighs_tip(entry)

    def _push(self, entry: Entry, block: Block, now: Now) -> None:
        rules = rules_at(self._tree.rulebook.spec, entry.height)
        if not self._may_push(entry) or len(block.raw) > rules.max_block_bytes:
            return
        if later_rule(rules, block) is not None:
            return  # peers of our version could not use it, and older ones would punish us
        if not self._pushes.take(1, now.mono_ns):
            return  # it is announced by its header
        self._pushed_height = entry.height
        self._pushed[entry.hash] = block
        if len(self._pushed) > PUSHED_BLOCKS:
            del self._pushed[next(iter(self._pushed))]
        txids = block.txid_list()
        unknown = [position for position in range(1, block.count) if txids[position] not in self._mempool]
        message = self.compact(block, unknown)
        extends_announced = entry.parent is self._announcer.announced
        for peer_id, peer in self._listeners.items():
            # A peer that lacks the parent's header counts the block as an offence, and would not hear of it again when
            # it becomes our tip.
            has_parent = not peer.header_gap and (extends_announced or self._relay.knows(peer_id, entry.prev_hash))
            if has_parent and not self._relay.knows(peer_id, entry.hash):
                self._peers.send(peer_id, message)
                self._relay.learned_blocks(peer_id, (entry.hash,))

    def restart(self) -> None:
        """The tree has forgotten headers: others may come at their heights."""
        self._pushed.clear()
        self._pushed_height = self._tree.tip.height

    def pushed(self, block_hash: bytes) -> Block | None:
        """A block that we pushed lately, verified or not."""
        return self._pushed.get(block_hash)

    def compact(self, block: Block, unknown: Sequence[int] = ()) -> CompactBlock:
        """The compact form of a block; transactions at the `unknown` positions are probably new to others."""
        return compact_block(block, int.from_bytes(self._entropy.bytes(8), "big"), unknown)

    def _on_get_block_txs(self, peer: Peer, request: GetBlockTxs, now: Now) -> None:
        block = self._pushed.get(request.block) or self._ledger.bodies.recent(request.block)
        if block is None or self._peers.is_paused(peer):
            self._peers.send(peer.peer_id, Missing(Kind.BLOCK, (request.block,)))
            return
        if max(request.positions) >= block.count:
            raise DecodeError(f"transaction {max(request.positions)} of a block with {block.count} was requested")
        raws = [block.raw[block.offsets[at] : block.offsets[at + 1]] for at in request.positions]
        self._peers.send(peer.peer_id, BlockTxs(request.block, tuple(raws)))

    def brought_block(self, peer: Peer, now: Now) -> None:
        """A peer brought us a new block first: ask it to push the next ones, instead of the one that did so longest
        ago. One outbound peer stays, since others choose to connect to us.
        """
        if self._pushing.pop(peer.peer_id, None) is None:
            if not self._changes.take(1, now.mono_ns):
                return
            self._peers.send(peer.peer_id, PushBlocks(on=True))
        self._pushing[peer.peer_id] = not peer.inbound
        if len(self._pushing) > limits.PUSHING_PEERS:
            is_last_outbound = sum(self._pushing.values()) == 1
            oldest = next(peer_id for peer_id, outbound in self._pushing.items() if not (outbound and is_last_outbound))
            del self._pushing[oldest]
            self._peers.send(oldest, PushBlocks(on=False))
