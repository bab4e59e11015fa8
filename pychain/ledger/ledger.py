"""The ledger: what one node knows of the chain, and the transfers that wait to enter it.

It knows no peers. Others submit headers, blocks and transfers, let it do a bounded piece of work, and read in
`outcomes` what came of them. What takes long, or a disk, are jobs in its outbox; whoever runs it brings the results.

    headers ──> bodies ──> activation ──> transfers ──> commits
"""

from __future__ import annotations

from collections.abc import Callable, Container, Sequence
from functools import partial
from itertools import chain
from typing import Any

from pychain.base.deadlines import Deadlines
from pychain.base.entropy import Entropy
from pychain.base.errors import ConfigError
from pychain.base.time import Now
from pychain.chain.hashes import HASH_BYTES, hash_hex
from pychain.chain.header import HEADER_BYTES, decode_headers
from pychain.consensus.rulebook import Rulebook
from pychain.consensus.rules import Blame, Rule, RuleError
from pychain.consensus.semantic import ReadTransfer, read_transfers
from pychain.consensus.state import Reward, genesis_accounts
from pychain.ledger.activation import Activation, Finality
from pychain.ledger.bodies import Bodies
from pychain.ledger.commits import Commits
from pychain.ledger.events import BlockRefused, Notice
from pychain.ledger.headers import HeaderIntake
from pychain.ledger.jobs import BlocksRead, BlocksVerified, CommitDone, TransfersVerified
from pychain.ledger.mempool import Mempool, MempoolLimits
from pychain.ledger.next_block import next_block_refusal
from pychain.ledger.outbox import Outbox
from pychain.ledger.outcomes import HeaderList, Outcomes
from pychain.ledger.overlay import Overlay
from pychain.ledger.revalidation import StoredRules
from pychain.ledger.store import Store
from pychain.ledger.transfers import TransferIntake
from pychain.ledger.tree import BlockTree, Entry

BEHIND_BLOCKS = 6
"""With a tip more than this many blocks below the best header, a node is syncing: it neither mines nor takes transfers.
"""
MAX_VERIFYING = 64
"""Blocks under verification at which no more are fetched: the workers are busy, and more would only fill memory."""


class Ledger:
    """One node's chain and its pending transfers. Without peers, `submit`, `turn` and `take` are all that it needs."""

    def __init__(
        self,
        rulebook: Rulebook,
        store: Store,
        entropy: Entropy,
        mempool: MempoolLimits | None = None,
        read: Callable[[Sequence[bytes]], Sequence[ReadTransfer]] = read_transfers,
        verified: Container[bytes] = (),
    ) -> None:
        """`read` and `verified`: see `NodeConfig`. Raises `ConfigError` where the store holds another chain."""
        self.store = store
        self.is_first_run = store.tip() is None
        """Whether the store was empty at the start."""
        self.deadlines = deadlines = Deadlines()
        self.outbox = outbox = Outbox()
        self.outcomes = outcomes = Outcomes()
        self.overlay = overlay = Overlay(store)
        self.tree = tree = _load_tree(rulebook, store, overlay)
        self.stored_rules = StoredRules(tree, store, overlay)
        for line in self.stored_rules.warnings():
            outbox.publish(Notice("warning", line))
        self.headers = HeaderIntake(tree, entropy, outcomes, deadlines)
        self.bodies = Bodies(tree, overlay, outbox, outcomes)
        self.finality = Finality(tree, overlay, outbox)
        self.activation = Activation(tree, overlay, self.bodies, self.finality, outcomes)
        self.mempool = Mempool(mempool or MempoolLimits(), overlay, partial(next_block_refusal, tree))
        self.transfers = TransferIntake(tree, self.mempool, overlay, store, outbox, outcomes, deadlines, read, verified)
        self.commits = Commits(tree, overlay, outbox)
        self.is_withheld = False
        """Whether the node has stopped waiting for the blocks of the best header (`p2p.targets`)."""

    @property
    def tip(self) -> Entry:
        """The last block that is connected; it may not be durable yet."""
        return self.tree.tip

    # --- alone, without peers

    def submit(self, raws: Sequence[bytes]) -> None:
        """Add raw blocks, each the parent of the next. Raises `DecodeError` where one does not begin with a header."""
        headers = decode_headers([raw[:HEADER_BYTES] for raw in raws])
        self.headers.submit(HeaderList(None, headers, raws=raws))

    def turn(self, now: Now) -> list[Any]:
        """Do a bounded piece of work. Returns the jobs to do, and events; a turn may follow at once while
        `wants_turn`."""
        for entry, raw, _ in self.came_along(self.check_headers(now)):
            self.bodies.verify(entry, raw, None, asked=True)
        self.work(now, moving=True)
        for verification, error in [(each.verification, each.result) for each in self.outcomes.bodies]:
            if isinstance(error, RuleError) and error.rule.blame is Blame.BODY:  # a peer could send the right one
                self.outbox.publish(BlockRefused(verification.entry.hash, error.rule.code, str(error)))
        self.on_outcomes(self.outcomes, now)
        self.deadlines.poll(now)
        self.commit()
        return self.outbox.take()

    def take(self, result: BlocksVerified | TransfersVerified | BlocksRead | CommitDone, now: Now) -> bool:
        """Take the result of a job; False where somebody else had asked for it."""
        if isinstance(result, BlocksVerified):
            self.bodies.verified(result)
        elif isinstance(result, TransfersVerified):
            self.transfers.verified(result.job, result.valid, now)
        elif isinstance(result, BlocksRead):
            return self.bodies.read(result)
        elif (change := self.commits.done(result.job)) is not None:
            self.outbox.publish(change)
        return True

    # --- the stages of a turn

    def check_headers(self, now: Now) -> Sequence[HeaderList]:
        """Check the next headers. Returns the lists that are done."""
        self.headers.work(now)
        self.finality.on_outcomes(self.outcomes, now)
        return self.outcomes.headers

    def came_along(self, checked: Sequence[HeaderList]) -> list[tuple[Entry, bytes, int | None]]:
        """The bodies that came with valid headers, and the peers that sent them."""
        found: list[tuple[Entry, bytes, int | None]] = []
        for headers in checked:
            if headers.raws and headers.last is not None:
                entries = self.tree.newest(headers.last, headers.headers[: headers.checked])
                found += [(entry, raw, headers.peer) for entry, raw in zip(entries, headers.raws, strict=False)]
        return found

    def work(self, now: Now, *, moving: bool) -> None:
        """Verify bodies, move the tip (if `moving`), and take transfers."""
        self.bodies.flush()
        if moving:
            self.activation.work()
            self.stored_rules.on_outcomes(self.outcomes, now)
        if self.transfers.has_work:
            self.transfers.work(now, self.activation.idle, self.commits.idle)

    def on_outcomes(self, outcomes: Outcomes, now: Now) -> None:
        """Publish the events for this turn's outcomes. This clears them, so call it after their other readers."""
        self.publish_events()

    def publish_events(self) -> None:
        """Publish an event for each invalid or lost block of this turn, and clear the outcomes."""
        for headers in self.outcomes.headers:
            error = headers.error
            if error is None or headers.is_presync:
                continue
            if error.rule.blame is Blame.HEADER and error.rule is not Rule.PREVIOUS_INVALID:
                failed = headers.headers[headers.checked]
                self.outbox.publish(BlockRefused(failed.hash, error.rule.code, str(error)))
        for invalid in self.outcomes.invalid:
            self.outbox.publish(BlockRefused(invalid.entry.hash, invalid.error.rule.code, str(invalid.error)))
        for entry in self.outcomes.lost_bodies:
            if entry.hash not in self.bodies.in_repair:
                self._tell_lost(entry, "is no longer stored")
        self.outcomes.clear()

    def _tell_lost(self, entry: Entry, how: str) -> None:
        text = f"block {entry.height} ({hash_hex(entry.hash)}) {how} and will be fetched again"
        self.outbox.publish(Notice("warning", text))

    def commit(self, *, at_once: bool = False) -> None:
        """Begin to write what has changed, unless a block is about to follow; `at_once`: whatever follows."""
        if self.tree.changed or not self.overlay.empty:
            self.commits.work(not at_once and (self.activation.wants_turn or self.bodies.verifying > 0))

    @property
    def wants_turn(self) -> bool:
        """Whether there is work that can be done now, without waiting for a result."""
        return self.headers.wants_turn or self.transfers.wants_turn or self.activation.wants_turn

    def repair(self, block_hash: bytes) -> bool:
        """A stored body is damaged: it is missing from now on. False where that was known, or there is no such one."""
        entry = self.tree.get(block_hash)
        if entry is None or not self.bodies.repair(entry):
            return False
        self._tell_lost(entry, "is damaged on the disk")
        return True

    # --- what is here and what is missing, for `p2p.sync`

    def is_behind(self) -> bool:
        """Whether the node is syncing: the best header is far ahead of the tip, and the blocks between them come."""
        return self.tree.lead > BEHIND_BLOCKS and not self.is_withheld

    def best_header(self) -> bytes:
        return self.tree.best_header.hash

    def best_header_weight(self) -> int:
        return self.tree.best_weight

    def claimed_weight(self, work: int, height: int) -> int:
        """Returns the weight of a chain with this work and height, which a peer claims to have."""
        return self.tree.rulebook.weight(work, height)

    def is_complete(self) -> bool:
        """Whether all blocks to the best header are connected, and no stored one is damaged."""
        return self.tree.best_header is self.tree.tip and not self.bodies.in_repair

    def locator(self, block_hash: bytes | None) -> Sequence[bytes]:
        entry = self.tree.best_header.parent if block_hash is None else self.tree.get(block_hash)
        return self.tree.locator(entry or self.tree.best_header)

    def missing_blocks(self, count: int, target: Entry | None = None) -> Sequence[bytes]:
        """Returns up to `count` blocks to fetch on the way to `target` (by default the best header), lowest first."""
        target = target or self.tree.best_header
        first = self.tree.first_unlinked(target)
        if first is None:
            return ()
        last = target.ancestor(min(target.height, first.height + count))
        way = [first, *self.tree.path(first, last)]
        return [entry.hash for entry in way if self.bodies.is_needed(entry)][:count]

    def damaged_blocks(self) -> Sequence[bytes]:
        """Returns the blocks of any branch whose stored bodies are damaged and must be fetched again."""
        return self.bodies.in_repair

    def is_missing(self, block_hash: bytes) -> bool:
        """Whether the block's body is still needed."""
        entry = self.tree.get(block_hash)
        return entry is not None and not entry.invalid and self.bodies.is_needed(entry)

    def is_next(self, block_hash: bytes) -> bool:
        """Whether the block extends the tip, and most of its transactions are probably here."""
        entry = self.tree.get(block_hash)
        return entry is not None and entry.parent is self.tree.tip and len(self.mempool) > 0

    def is_on_chain(self, block_hash: bytes, tip_hash: bytes) -> bool:
        """Whether one known header is another or an ancestor of it."""
        entry, tip = self.tree.get(block_hash), self.tree.get(tip_hash)
        return entry is not None and tip is not None and tip.descends_from(entry)

    def height(self, block_hash: bytes) -> int:
        entry = self.tree.get(block_hash)
        assert entry is not None
        return entry.height

    def reach(self, tip_hash: bytes, target: Entry | None = None) -> int:
        """Returns the last height that a chain shares with the chain to `target` (by default the best header)."""
        entry = self.tree.get(tip_hash)
        return 0 if entry is None else self.tree.reach(entry, target)

    def weight(self, block_hash: bytes) -> int:
        entry = self.tree.get(block_hash)
        return 0 if entry is None or entry.invalid or self.tree.is_excluded(entry) else self.tree.weight(entry)

    def is_congested(self) -> bool:
        """Whether blocks arrive faster than they are verified and connected, so that no more should be fetched."""
        return self.bodies.verifying >= MAX_VERIFYING or self.activation.is_held_up


def _load_tree(rulebook: Rulebook, store: Store, overlay: Overlay) -> BlockTree:
    """Load the block tree from the store; a new store gets genesis with the first commit."""
    tree = BlockTree(rulebook)
    tip = store.tip()
    genesis = rulebook.spec.genesis
    if tip is None:
        overlay.put_body(genesis.hash, genesis.raw)
        overlay.put_accounts(genesis_accounts(rulebook.spec))
        overlay.connect(genesis, bytes(1), Reward(bytes(32), 0))
        return tree
    slices = iter(store.index())
    first = next(slices)
    if first.hashes[:HASH_BYTES] != genesis.hash:
        raise ConfigError(
            f"the data belongs to another chain: its genesis is {hash_hex(first.hashes[:HASH_BYTES])}, "
            f"that of network '{rulebook.spec.name}' is {hash_hex(genesis.hash)}"
        )
    tree.restore(chain((first,), slices), tip)
    return tree
