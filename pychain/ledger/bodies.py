"""Bodies: blocks under verification, recently used blocks in memory, and all others on disk.

Verification (levels 1 and 2) is a job for the runtime; its result comes back as an input. A body is stored only after
verification, so a stored body is always the one that its header commits to, signatures included.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Sequence

from pychain.chain.block import Block
from pychain.consensus.rules import Blame, RuleError
from pychain.ledger.jobs import BlocksRead, BlocksVerified, ReadBlocks, VerifyBlocks
from pychain.ledger.outbox import Outbox
from pychain.ledger.outcomes import BodyVerified, InvalidBlock, Outcomes, Verification
from pychain.ledger.overlay import Overlay
from pychain.ledger.tree import BlockTree, Entry

RECENT_BYTES = 32 * 1024 * 1024
"""Decoded blocks kept for connecting, serving and reorganising; older ones are read from disk."""
DECODED_BYTES = 1_000
"""Memory of a decoded block beside its bytes: six times what an empty one has."""
BATCH_BLOCKS = 128
BATCH_BYTES = 2 * 1024 * 1024
"""Blocks verified by one job: small ones share its overhead and a batch of signatures, large ones get separate jobs."""
MAX_READS = 64
"""Concurrent disk reads of blocks to connect."""
READ_BLOCKS = 256
READ_BYTES = 8 * 1024 * 1024
"""The most that one job reads. A job costs several times as much as connecting a small block, so blocks share it."""
MAX_REPAIRS = 256
"""Damaged bodies that are fetched again at the same time; more are reported again by their next reader."""


class Bodies:
    """Verifies, keeps and reads the bodies of blocks."""

    def __init__(self, tree: BlockTree, overlay: Overlay, outbox: Outbox, outcomes: Outcomes) -> None:
        self._tree = tree
        self._overlay = overlay
        self._outbox = outbox
        self._outcomes = outcomes
        self._gathered: list[tuple[Verification, bytes]] = []
        self._gathered_bytes = 0
        self._verifying: dict[int, list[Verification]] = {}
        self._under_verification: dict[bytes, int] = {}
        """Number of pending verifications of each block."""
        self._recent: OrderedDict[bytes, Block] = OrderedDict()
        self._recent_bytes = 0
        self._reading: dict[int, tuple[bytes, ...]] = {}
        self._being_read: dict[bytes, None] = {}
        self._expected: dict[bytes, None] = {}
        self._damaged: dict[bytes, None] = {}
        self._in_repair: dict[bytes, None] = {}

    def verify(self, entry: Entry, raw: bytes, peer: int | None, asked: bool) -> None:
        """Verify a body, unless it is here or under verification. Our own body is verified even in the latter case: the
        one from a peer may be wrong.
        """
        if self._is_here(entry) or (peer is not None and entry.hash in self._under_verification):
            return
        self._under_verification[entry.hash] = self._under_verification.get(entry.hash, 0) + 1
        self._gathered.append((Verification(entry, peer, asked), raw))
        self._gathered_bytes += len(raw)
        if len(self._gathered) >= BATCH_BLOCKS or self._gathered_bytes >= BATCH_BYTES:
            self.flush()

    def flush(self) -> None:
        """Verify the bodies gathered in this turn, as one job."""
        if self._gathered:
            job = self._outbox.new_job()
            self._verifying[job] = [verification for verification, _ in self._gathered]
            heights = tuple([verification.entry.height for verification, _ in self._gathered])
            self._outbox.emit(VerifyBlocks(job, tuple([raw for _, raw in self._gathered]), heights))
            self._gathered = []
            self._gathered_bytes = 0

    def is_settled(self, entry: Entry) -> bool:
        """Whether the body is here or under verification: it need not be fetched."""
        return self._is_here(entry) or entry.hash in self._under_verification

    def expect(self, block_hash: bytes) -> None:
        """A body is being made from a compact block: it need not be fetched, until `no_longer_expect`."""
        self._expected[block_hash] = None

    def no_longer_expect(self, block_hash: bytes) -> None:
        self._expected.pop(block_hash, None)

    def is_needed(self, entry: Entry) -> bool:
        """Whether the body must be fetched."""
        return not self.is_settled(entry) and entry.hash not in self._expected

    def _is_here(self, entry: Entry) -> bool:
        return entry.has_body and entry.hash not in self._in_repair

    def repair(self, entry: Entry) -> bool:
        """Fetch a damaged body again: it counts as missing, and is stored again when it comes. False where that was
        known, where there is no room for another one, and for genesis. Genesis is part of the rules and is stored again
        at once; from a peer it would fail the check of its proof of work.
        """
        if entry is self._tree.genesis:
            genesis = self._tree.rulebook.spec.genesis
            self._overlay.put_body(genesis.hash, genesis.raw)
            return False
        if not self._is_here(entry) or len(self._in_repair) >= MAX_REPAIRS:
            return False
        self._in_repair[entry.hash] = None
        return True

    @property
    def in_repair(self) -> tuple[bytes, ...]:
        """Hashes of damaged bodies that have not been fetched again yet."""
        return tuple(self._in_repair)

    @property
    def verifying(self) -> int:
        """Blocks under verification."""
        return len(self._under_verification)

    def verified(self, incoming: BlocksVerified) -> None:
        """Process the results of a job. A valid body enters the tree and the overlay; a block that breaks a rule is
        marked invalid, unless the fault is a body that does not belong to its header.
        """
        verified = list(map(BodyVerified, self._verifying.pop(incoming.job), incoming.results))
        arrived: dict[int, None] = {}
        invalid: list[InvalidBlock] = []
        for each in verified:
            entry, result = each.verification.entry, each.result
            if (pending := self._under_verification.pop(entry.hash)) > 1:
                self._under_verification[entry.hash] = pending - 1
            if isinstance(result, RuleError):
                if result.rule.blame is not Blame.BODY:
                    invalid.append(InvalidBlock(entry, result))
                continue
            if not entry.has_body:
                arrived[entry.row] = None
            elif entry.hash not in self._in_repair:
                continue
            self._in_repair.pop(entry.hash, None)
            self._overlay.put_body(result.hash, result.raw)
            self._keep(result)
        self._tree.bodies_arrived(arrived)
        for broken in invalid:
            is_newer = broken.error.rule.blame is Blame.VERSION
            (self._tree.leave_to_newer if is_newer else self._tree.invalidate)(broken.entry)
        self._outcomes.bodies += verified
        self._outcomes.invalid += invalid

    def prefetch(self, entries: Sequence[Entry]) -> None:
        """Read the first of these stored bodies, and in the same job as many of the others as it allows. Does nothing
        if the first needs no read, or `MAX_READS` are pending. In a later turn they are `recent` or `is_damaged`."""
        if self._needs_read(entries[0].hash) and len(self._reading) < MAX_READS:
            hashes = tuple([entry.hash for entry in entries if self._needs_read(entry.hash)])
            job = self._outbox.new_job()
            self._reading[job] = hashes
            self._being_read.update(dict.fromkeys(hashes))
            self._outbox.emit(ReadBlocks(job, hashes, decoded=True, most_bytes=READ_BYTES))

    def _needs_read(self, block_hash: bytes) -> bool:
        return not (block_hash in self._recent or block_hash in self._being_read or block_hash in self._damaged)

    def recent(self, block_hash: bytes) -> Block | None:
        """A verified block that is in memory."""
        return self._recent.get(block_hash)

    def raw(self, entry: Entry) -> bytes | None:
        """The raw body if it is in memory."""
        block = self._recent.get(entry.hash)
        return block.raw if block else self._overlay.body(entry.hash)

    def read(self, result: BlocksRead) -> bool:
        """Process the result of a read; False where the job is not one of ours."""
        hashes = self._reading.pop(result.job, None)
        if hashes is None:
            return False
        for block_hash in hashes:
            del self._being_read[block_hash]
        # The block that is needed first is kept last, so that a large block behind it cannot evict it.
        for block_hash, block in reversed(list(zip(hashes, result.blocks, strict=False))):
            if isinstance(block, Block):
                self._keep(block)
            else:
                self._damaged[block_hash] = None
        return True

    def is_damaged(self, entry: Entry) -> bool:
        """Whether the disk could not read this body."""
        return entry.hash in self._damaged

    def forget_damage(self, entry: Entry) -> None:
        """The body will be fetched again."""
        self._damaged.pop(entry.hash, None)

    def _keep(self, block: Block) -> None:
        if block.hash in self._recent:
            return
        self._recent[block.hash] = block
        self._recent_bytes += len(block.raw) + DECODED_BYTES
        while self._recent_bytes > RECENT_BYTES and len(self._recent) > 1:
            _, oldest = self._recent.popitem(last=False)
            self._recent_bytes -= len(oldest.raw) + DECODED_BYTES
