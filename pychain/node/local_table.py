"""Local transfers on disk: a checkpoint among the node's tables, and a write-ahead log of the changes since.

A submitted transfer is appended to the log before its request is answered, in one write for the whole turn. A
checkpoint goes into an ordinary commit, so it matches the stored chain. Each checkpoint begins a new segment of the log
and names it. The earlier segments are removed once that commit is durable.

The log does not record that a transfer was mined, because the block's commit may be lost in a crash. After a start all
unmined transfers are deferred, and the intake finds out from the chain what became of each.

An entry of the log is its length (4 bytes, big-endian) and a table (`p2p.saved`) with a list of changes. An
idempotency key is part of its transfer's change, so a crash keeps both or neither.

A transfer must not survive a power cut elsewhere while its key is lost here. So the store syncs the log before each
commit, which may have the transfer in a block or in the saved mempool. A chosen or automatic key is synced at once,
because peers and miners get its transfer in the same turn. All transfers of a turn share that sync. A browser's key
needs none, because a browser repeats only the same signed bytes, which cannot pay twice.

A drop is synced at once too. After a power cut, the node would otherwise send a transfer that it has called dropped.
"""

import errno
from array import array
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Annotated, Final

from msgspec import Meta, Struct, msgpack

from pychain.base.errors import DecodeError
from pychain.base.time import Now
from pychain.chain.block import decode_block
from pychain.chain.transaction import Transfer, decode_transfer
from pychain.ledger.idempotency_key import KeyPool
from pychain.ledger.ledger import Ledger
from pychain.ledger.mempool.local import MinedIn, TakenOver
from pychain.ledger.mempool.origins import DroppedTransfer
from pychain.ledger.mempool.pending import Pending
from pychain.ledger.outcomes import Candidate
from pychain.ledger.store import DamagedBlockError, StoreError
from pychain.node.idempotency import IdempotencyKeys, is_record, new_record
from pychain.p2p import saved
from pychain.p2p.messages import U32, U64, Hash

MIN_LOG_BYTES: Final = 2 * 1024 * 1024
"""A checkpoint is due when the log is longer than this, and longer than twice the checkpoint would be. So the cost of
checkpoints for each transfer is constant, and a start reads a bounded log."""

_MAGIC: Final = b"pychain own transfers 2\n"
_MAGIC_1: Final = b"pychain own transfers 1\n"
_LOG_MAGIC: Final = b"pychain own log 1\n"
_TAKEN_OVER: Final = "taken-over"
"""The `reason` of a change that only records a `TakenOver`."""
_LENGTH_BYTES: Final = 4
_MAX_TRIED_ENDS: Final = 16
"""Bounds the work of finding the end of an entry whose length is damaged."""


class _Change(Struct, array_like=True, omit_defaults=True, gc=False):
    """A stored change: the transfer `raw` was submitted at the wall second `time`, or dropped then if there is a
    reason.

    keys: in the log, the records of the idempotency keys under which it was accepted. Version 0.4 ignores them.
    running_s: the node's running time at the submission. Version 0.5 did not store it.
    """

    raw: bytes
    time: int
    reason: str = ""
    keys: tuple[bytes, ...] = ()
    running_s: U32 = 0


class _Checkpoint(Struct, array_like=True, frozen=True):
    """A snapshot of the local transfers.

    segment: the first log segment that the snapshot does not include.
    mined: the block hash, height and positions of the mined local transfers.
    running_s: a reading of the node's running time.
    """

    segment: U64
    changes: list[_Change]
    mined: list[tuple[Hash, U32, list[U32]]]
    running_s: U32 = 0


_CHECKPOINT: Final = msgpack.Decoder(_Checkpoint)
_TXIDS: Final = msgpack.Decoder(Annotated[list[Hash], Meta(max_length=10_000)])
_ENTRY: Final = msgpack.Decoder(list[_Change | None])
"""None stands for `LocalTransfers.forget_unmined`."""


class LocalTable:
    """Stores and loads the ledger's local transfers."""

    def __init__(self, ledger: Ledger, keys: IdempotencyKeys) -> None:
        self._ledger = ledger
        self._keys = keys
        self._local = ledger.transfers.local
        self._log = ledger.store.transfer_log
        self._running = ledger.mempool.running
        self._running_s = 0
        """The running time that the next checkpoint stores."""
        self._segment = 0
        """The segment that is being appended to."""
        self._log_bytes = 0
        """Bytes in the log that no checkpoint includes."""
        self._obsolete_below: int | None = None
        """The segment that the latest checkpoint names, until the earlier ones are removed."""

    # --- the checkpoint (`tables.Table`)

    def dump(self) -> bytes:
        """Serialise all local transfers as a checkpoint."""
        local = self._local
        changes = [*map(_encode_change, local.dropped.values()), *map(_encode_change, local.unmined.values())]
        changes += [_encode_change(pending) for each in local.mined.values() for pending in each.copies]
        mined = [(block_hash, each.height, each.positions.tolist()) for block_hash, each in local.mined.items()]
        return saved.dump(_MAGIC, _Checkpoint(self._segment, changes, mined, self._running_s))

    def load(self, data: bytes) -> None:
        """Load a checkpoint, or the txids of format 1. Raises DecodeError if it is damaged."""
        if data.startswith(_MAGIC_1):  # only txids: the transfers themselves are in the table of the mempool
            self._ledger.transfers.adopted = frozenset(saved.load(_MAGIC_1, data, _TXIDS))
            return
        checkpoint = saved.load(_MAGIC, data, _CHECKPOINT)
        for transfer, change in [(decode_transfer(change.raw), change) for change in checkpoint.changes]:
            self._apply(transfer, change)
        for block_hash, height, positions in checkpoint.mined:
            self._local.mined[block_hash] = MinedIn(height, array("I", positions))
        self._segment = max(self._segment, checkpoint.segment)
        self._running_s = max(self._running_s, checkpoint.running_s)
        self._running.restore(checkpoint.running_s)

    def record_running_time(self, now: Now) -> None:
        """Have the next checkpoint store the running time, unless nothing has an age that depends on it."""
        if self._local.unmined or any(queue.records for queue in self._keys.queues):
            self._running_s = self._running.read(now)

    @property
    def has_ever_logged(self) -> bool:
        """Whether a transfer was submitted to the node in an earlier run. Read it after `recover`."""
        return self._segment > 0 or bool(self._ledger.transfers.adopted)

    @property
    def needs_checkpoint(self) -> bool:
        """Whether the log has grown long enough to be replaced by a checkpoint."""
        return self._log_bytes > max(MIN_LOG_BYTES, 2 * self._local.unmined_bytes)

    def begin_checkpoint(self) -> None:
        """Start a new segment. The caller puts `dump` into the next commit."""
        self.write_log()
        # If nothing was logged since the last checkpoint, the current segment can stay in use.
        if self._log_bytes:
            self._segment += 1
            self._log_bytes = 0
            self._obsolete_below = self._segment

    def on_checkpoint_durable(self) -> None:
        """Remove the segments that the checkpoint includes."""
        if self._obsolete_below is not None:
            self._log.discard(self._obsolete_below)
            self._obsolete_below = None

    # --- the log

    def write_log(self) -> None:
        """Append the changes since the last call, and sync any drop. Raises StoreError if the disk fails."""
        if self._local.unlogged:
            self._append(self._pop_changes())

    def write_log_with_keys(self, accepted: Iterable[Candidate], now: Now) -> None:
        """Append the changes since the last call, together with the idempotency keys of the accepted transfers.

        This waits for the disk, unless all keys are those of browsers and nothing was dropped.
        Raises StoreError if the disk fails.
        """
        records: dict[bytes, tuple[bytes, ...]] = {}
        running_s, needs_sync = self._running.seconds, False
        for candidate in accepted:
            if candidate.submission is not None and (key := candidate.submission.key) is not None:
                raw = candidate.transfer.raw
                records[raw] = (*records.get(raw, ()), new_record(key, candidate.transfer, running_s, now.wall_s))
                needs_sync = needs_sync or key.pool is not KeyPool.WEB
        if not records:
            self.write_log()
            return
        changes = self._pop_changes()
        for change in filter(None, changes):
            change.keys = records.pop(change.raw, ())
        # A pending transfer that was submitted again has not changed, but its key needs a change to be part of.
        changes += [_Change(raw, now.wall_s, keys=keys, running_s=running_s) for raw, keys in records.items()]
        self._append(changes)
        if needs_sync:
            self._log.sync()
        # The keys answer calls only now, so that a failed write cannot have confirmed a payment.
        for change in filter(None, changes):
            for record in change.keys:
                self._keys.add(record)

    def _pop_changes(self) -> list[_Change | None]:
        changes, self._local.unlogged = self._local.unlogged, []
        return [None if change is None else _encode_change(change) for change in changes]

    def _append(self, changes: list[_Change | None]) -> None:
        entry = saved.dump(_LOG_MAGIC, changes)
        self._log.append(self._segment, len(entry).to_bytes(_LENGTH_BYTES, "big") + entry)
        self._log_bytes += _LENGTH_BYTES + len(entry)
        if any(change is None or change.reason not in ("", _TAKEN_OVER) for change in changes):
            self._sync_drops()

    def _sync_drops(self) -> None:
        """Sync the log. Without a free descriptor that is left to the next sync, because a peer can cause a drop."""
        try:
            self._log.sync()
        except StoreError as error:
            if error.errno not in (errno.EMFILE, errno.ENFILE):
                raise

    def recover(self, now: Now) -> list[str]:
        """Replay the log on the loaded checkpoint, and offer the transfers to the mempool. Returns warnings."""
        # The log comes last, because it is newer than the checkpoint and may have dropped these transfers.
        self._read_back_disconnected(now)
        warnings: list[str] = []
        for number, segment in self._log.segments().items():
            self._log_bytes += len(segment) or 1  # so that the next checkpoint removes even an empty one
            # Segments with lower numbers are already included in the checkpoint.
            if number >= self._segment:
                self._segment = number + 1  # never append behind an entry that may be cut off
                warnings += self._replay(segment)
        # A process that was killed may have written keys without syncing them, and their transfers are announced now.
        self._log.sync()
        self._running.read(now)
        # Loading recorded these changes as new, but they are on disk already.
        self._local.unlogged.clear()
        self._find_mined_among_dropped()
        self._ledger.transfers.offer_held()
        return warnings

    def _find_mined_among_dropped(self) -> None:
        """Record each dropped transfer that is in the active chain as mined.

        Peers may mine a transfer that this node has dropped, and the log does not record that. The transfer must be
        tracked like any mined one, because later transfers of its account depend on it after a reorganisation.
        """
        for txid in list(self._local.dropped):
            location = self._ledger.store.transaction(txid)
            entry = None if location is None else self._ledger.tree.get(location.block_hash)
            if location is not None and entry is not None:
                self._local.mark_mined({txid: location.position}, entry.hash, entry.height)

    def _read_back_disconnected(self, now: Now) -> None:
        """Defer the local transfers that the checkpoint lists as mined in blocks that have left the active chain.

        This happens if the chain moved after the checkpoint: before a crash, or in a run of an older version.
        """
        for block_hash in list(self._local.mined):
            entry = self._ledger.tree.get(block_hash)
            if entry is not None and not self._ledger.tip.descends_from(entry):
                with suppress(DamagedBlockError):
                    if raw := self._ledger.store.body(block_hash):
                        self._local.defer_disconnected(decode_block(raw), now.wall_s)

    def _replay(self, segment: bytes) -> Iterator[str]:
        """Apply the intact entries of a log segment, and yield one warning if others are damaged."""
        faults = []
        for entry in _entries(segment):
            try:
                for change in saved.load(_LOG_MAGIC, entry, _ENTRY):
                    if change is None:
                        self._local.forget_unmined()
                    else:
                        self._apply(decode_transfer(change.raw), change)
            except DecodeError as error:
                faults.append(error)
        if faults:
            lost = "so some that were submitted before the crash may be lost"
            yield f"the log of local transfers is damaged, {lost}: {faults[0]}"

    def _apply(self, transfer: Transfer, change: _Change) -> None:
        """Apply a stored change: record the transfer as dropped, or as a deferred local transfer."""
        for record in change.keys:
            if not is_record(record):
                raise DecodeError("an idempotency key is malformed")
            self._keys.add(record)
        if change.reason == _TAKEN_OVER:
            self._local.take_over(transfer)
        elif change.reason:
            self._local.drop(transfer, change.reason, change.time)
        else:
            self._local.untrack(transfer.txid)  # the logged time is the newer one
            self._running.restore(change.running_s)
            self._local.track(transfer, change.time, change.running_s)
            self._local.defer(transfer)


def _encode_change(change: Pending | DroppedTransfer | TakenOver) -> _Change:
    """Convert a change of a local transfer to its stored form."""
    if isinstance(change, TakenOver):
        return _Change(change.transfer.raw, 0, _TAKEN_OVER)
    if isinstance(change, Pending):
        return _Change(change.transfer.raw, change.since, running_s=change.running_s)
    return _Change(change.transfer.raw, change.time, change.reason)


def _entries(segment: bytes) -> Iterator[bytes]:
    """Yields the entries of a log segment. A truncated last entry is skipped, as its requests were never answered."""
    start = _LENGTH_BYTES
    while start <= len(segment):
        end = start + int.from_bytes(segment[start - _LENGTH_BYTES : start], "big")
        # The length has no checksum, and a wrong one could look like a truncated entry and hide all later ones.
        is_intact = end <= len(segment) and _is_intact(segment[start:end])
        if not is_intact:
            end = next((other for other in _possible_ends(segment, start) if _is_intact(segment[start:other])), end)
        if end <= len(segment):
            yield segment[start:end]
        start = end + _LENGTH_BYTES
        if not (is_intact or segment.startswith(_LOG_MAGIC, start)):
            return


def _possible_ends(segment: bytes, start: int) -> Iterator[int]:
    """Yields where the entry at `start` could end: before each of the next entries, or with the segment."""
    at = start
    # A memo can look like the beginning of an entry, so the first match need not be one.
    for _ in range(_MAX_TRIED_ENDS):
        if (at := segment.find(_LOG_MAGIC, at + 1)) < 0:
            break
        yield at - _LENGTH_BYTES
    yield len(segment)


def _is_intact(entry: bytes) -> bool:
    try:
        saved.load(_LOG_MAGIC, entry, _ENTRY)
    except DecodeError:
        return False
    return True
