"""Activation: making the best candidate the tip, in slices, by disconnecting and connecting blocks.

Blocks that extend the chain are connected as they come, several per turn. A reorganisation is prepared in a layer of
its own and enters the overlay as a whole, so it is one commit and readers never see a part of it. A block that turns
out invalid here (level 3) is marked invalid, and the next best candidate is tried.
"""

from __future__ import annotations

from bisect import bisect_right

from msgspec import Struct

from pychain.base.errors import DecodeError
from pychain.base.time import Now
from pychain.chain.block import Block
from pychain.chain.hashes import hash_hex
from pychain.consensus.accounts import ROW
from pychain.consensus.contextual import check_locks
from pychain.consensus.rules import Blame, RuleError
from pychain.consensus.semantic import coinbase_of
from pychain.consensus.state import (
    BlockConnection,
    EmptyBlocks,
    Reward,
    maturing_height,
    reward_of,
    rows_of_undo,
)
from pychain.consensus.structure import check_rules_of_height
from pychain.ledger.bodies import READ_BLOCKS, Bodies
from pychain.ledger.entry import EntryBranch
from pychain.ledger.events import Notice
from pychain.ledger.outbox import Outbox
from pychain.ledger.outcomes import InvalidBlock, Outcomes, TipChange
from pychain.ledger.overlay import AccountLayer, Overlay
from pychain.ledger.store import DamagedStoreError
from pychain.ledger.tree import BlockTree, Entry

WORK_A_TURN = 4_096
"""Accounts read or restored in one turn: under a millisecond from memory, a few from the store's tables."""
BLOCK_WORK = 32
"""Cost of a block besides its accounts, in accounts."""
TRANSFERS_AN_ACCOUNT = 4
"""Transfers that cost as much to apply as an account to read."""
MAX_UNCOMMITTED_TRANSACTIONS = 50_000
MAX_UNCOMMITTED_BYTES = 64 * 1024 * 1024
"""Activation waits for the disk while this much is connected but not sealed into a commit."""


class _Undone(Struct):
    entry: Entry
    block: Block | None


class _Connected(Struct, gc=False):
    entry: Entry
    block: Block
    undo: bytes
    reward: Reward


class _Transition:
    """A reorganisation plan and its progress, in a layer over the overlay."""

    def __init__(self, plan: ReorgPlan, overlay: Overlay) -> None:
        self.plan = plan
        self.to_undo = list(plan.disconnect)
        self.to_connect = list(reversed(plan.connect))
        """Blocks left, the next one last."""
        self.layer = AccountLayer(overlay)
        self.undone: list[_Undone] = []
        """Lowest block first: where several undo records have an account, the lowest block's value counts."""
        self.connected: list[_Connected] = []
        self.rewards: dict[bytes, Reward] = {}
        """Those of the blocks in `connected`, by block hash."""
        self.connection: BlockConnection | None = None
        self.connecting: Block | None = None

    def add(self, block: Block, undo: bytes) -> None:
        """The next block is connected."""
        reward = self.rewards[block.hash] = reward_of(coinbase_of(block))
        self.connected.append(_Connected(self.to_connect.pop(), block, undo, reward))

    @property
    def is_invalid(self) -> bool:
        """Whether a block to connect has turned out invalid, and with it the last one."""
        return bool(self.plan.connect) and self.plan.connect[-1].invalid

    @property
    def extends_by_whole_blocks(self) -> bool:
        """Whether the blocks connected so far may enter the overlay already: none was disconnected, and none is half
        applied."""
        return not self.plan.disconnect and bool(self.connected) and self.connection is None

    @property
    def done(self) -> bool:
        return not (self.to_undo or self.to_connect)


class Activation:
    """Moves the working tip towards the best candidate."""

    def __init__(
        self, tree: BlockTree, overlay: Overlay, bodies: Bodies, finality: Finality, outcomes: Outcomes
    ) -> None:
        self._tree = tree
        self._spec = tree.rulebook.spec
        self._overlay = overlay
        self._bodies = bodies
        self._finality = finality
        self._outcomes = outcomes
        self._transition: _Transition | None = None
        self._waiting = False

    @property
    def idle(self) -> bool:
        """Whether the tip is the best candidate."""
        return self._transition is None and self._tree.best_candidate() is None

    @property
    def wants_turn(self) -> bool:
        """Whether there is work that can be done now, without waiting for a result."""
        return not self.idle and not self._waiting and not self.is_held_up

    @property
    def is_held_up(self) -> bool:
        """Whether activation waits for the disk, because too much is uncommitted."""
        overlay = self._overlay
        return (
            overlay.connected_transactions > MAX_UNCOMMITTED_TRANSACTIONS or overlay.body_bytes > MAX_UNCOMMITTED_BYTES
        )

    def work(self) -> None:
        """Do one turn of at most about `WORK_A_TURN`."""
        self._waiting = False
        budget = WORK_A_TURN
        while budget > 0 and not self._waiting and not self.is_held_up:
            if self._transition is None:
                target = self._tree.best_candidate()
                if target is None:
                    return
                if not self._finality.allows(target):
                    continue
                self._transition = _Transition(plan_reorg(self._tree, target), self._overlay)
            elif self._transition.is_invalid or self._is_too_late(self._transition.plan):
                self._transition = None
                continue
            budget -= self._advance(self._transition, budget)
        transition = self._transition
        if transition is not None and transition.extends_by_whole_blocks:
            self._finish(transition)

    def abandon(self) -> None:
        """Drop the transition in progress, because the validity of blocks has changed."""
        self._transition = None

    def _advance(self, transition: _Transition, budget: int) -> int:
        """Do one step; returns its cost, or sets `_waiting` where a body is not in memory."""
        if transition.to_undo:
            cost = self._undo(transition, transition.to_undo[-1])
        elif transition.to_connect:
            cost = self._connect(transition, budget)
        else:
            cost = BLOCK_WORK
        if transition.done and self._transition is transition:
            self._finish(transition)
        return cost

    def _is_too_late(self, plan: ReorgPlan) -> bool:
        """Whether a block to disconnect has become final meanwhile."""
        return bool(plan.disconnect) and self._tree.is_final(plan.disconnect[-1])

    def _undo(self, transition: _Transition, entry: Entry) -> int:
        rows = self._finality.undo(entry)
        if rows is None:
            self._transition = None
            return BLOCK_WORK
        block = self._bodies.recent(entry.hash)
        if block is None and not self._bodies.is_damaged(entry):
            self._wait_for(transition.to_undo)
            return 0
        transition.layer.changes.table.put(rows, replace=False)
        transition.undone.append(_Undone(transition.to_undo.pop(), block))
        return BLOCK_WORK + len(rows) // ROW.size

    def _connect(self, transition: _Transition, budget: int) -> int:
        block = transition.connecting or self._bodies.recent(transition.to_connect[-1].hash)
        if block is None:
            self._await_body(transition, transition.to_connect[-1])
            return 0
        try:
            if block.count == 1:
                return self._connect_empty(transition, budget)
            if transition.extends_by_whole_blocks and 2 * block.count > WORK_A_TURN:
                self._finish(transition)  # which it could not while this one is half read
                return BLOCK_WORK
            return self._connect_full(transition, block)
        except RuleError as error:
            self._transition = None
            is_newer = error.rule.blame is Blame.VERSION
            (self._tree.leave_to_newer if is_newer else self._tree.invalidate)(transition.to_connect[-1])
            self._outcomes.invalid.append(InvalidBlock(transition.to_connect[-1], error))
            return BLOCK_WORK

    def _connect_full(self, transition: _Transition, block: Block) -> int:
        """Go on with a block that has transfers."""
        if transition.connection is None:
            entry = transition.to_connect[-1]
            check_rules_of_height(self._spec, block, entry.height)  # it may have been stored under another spec
            # Locks are checked against the block's parent, not against our tip, because during a reorganisation the
            # tip is on another branch. Using the tip would accept blocks that other nodes reject.
            if any(block.locks) and entry.parent is not None:
                check_locks(block.locks, EntryBranch(entry.parent))
            transition.connecting = block
            matured = self._maturing_reward(transition, entry)
            transition.connection = BlockConnection(self._spec, block, entry.height, transition.layer, matured)
        connection = transition.connection
        before = connection.work_done
        # Slices are whole, whatever is left of the turn: one that ends within a block cannot move the tip.
        if connection.advance(WORK_A_TURN):
            transition.layer.changes.table.put(connection.rows)
            transition.add(block, connection.undo_record)
            transition.connection = transition.connecting = None
        return BLOCK_WORK + connection.work_done - before + block.count // TRANSFERS_AN_ACCOUNT

    def _connect_empty(self, transition: _Transition, budget: int) -> int:
        """Connect blocks as long as they have no transfers."""
        blocks, cost = EmptyBlocks(self._spec, transition.layer), 0
        while transition.to_connect and cost < budget:
            entry = transition.to_connect[-1]
            block = self._bodies.recent(entry.hash)
            if block is None or block.count > 1:
                break
            check_rules_of_height(self._spec, block, entry.height)
            transition.add(block, blocks.connect(block, entry.height, self._maturing_reward(transition, entry)))
            cost += BLOCK_WORK
        transition.layer.changes.update(blocks.changes.items())
        return cost

    def _await_body(self, transition: _Transition, entry: Entry) -> None:
        """Wait for the disk to read a body; a damaged one must come from the network again."""
        if self._bodies.is_damaged(entry):
            self._transition = None
            self._tree.body_lost(entry)
            self._bodies.forget_damage(entry)
            self._outcomes.lost_bodies.append(entry)
            return
        self._wait_for(transition.to_connect)

    def _wait_for(self, entries: list[Entry]) -> None:
        """Wait for the bodies of these blocks, the last one first."""
        self._bodies.prefetch(entries[: -READ_BLOCKS - 1 : -1])
        self._waiting = True

    def _maturing_reward(self, transition: _Transition, entry: Entry) -> Reward | None:
        height = maturing_height(self._spec, entry.height)
        if height is None or height == entry.height:
            return None
        matures = entry.ancestor_hash(height)
        reward = transition.rewards.get(matures) or self._overlay.reward(matures)
        if reward is None:
            raise OSError(f"the reward of block {height} is not in the store")
        return reward

    def _finish(self, transition: _Transition) -> None:
        """Put the changes into the overlay, move the tip, and record the change as an outcome."""
        overlay, plan = self._overlay, transition.plan
        overlay.put_accounts(transition.layer.changes)
        for undone in reversed(transition.undone):
            overlay.disconnect(undone.entry.hash, undone.entry.prev_hash)
        tip = plan.fork
        for step in transition.connected:
            overlay.connect(step.block, step.undo, step.reward)
            self._tree.mark_connected(step.entry.row)
            tip = step.entry
        self._tree.activate(tip)
        self._transition = None
        self._outcomes.tips.append(
            TipChange(
                tuple([undone.block for undone in reversed(transition.undone) if undone.block is not None]),
                tuple([step.block for step in transition.connected]),
                transition.layer.changes,
            )
        )


# A reorganisation as data: what to disconnect, what to connect, in order.

EXTENSION_STEP = WORK_A_TURN // BLOCK_WORK
"""Blocks of a plain extension planned at once: as many empty ones as a turn connects."""


class ReorgPlan(Struct, frozen=True):
    """The steps from the active tip to `target`.

    disconnect: blocks to disconnect, the tip first. connect: blocks to connect, the lowest first. Both are empty for
    the tip itself; `disconnect` is empty if `target` extends the chain.
    """

    fork: Entry
    disconnect: tuple[Entry, ...]
    connect: tuple[Entry, ...]


def plan_reorg(tree: BlockTree, target: Entry) -> ReorgPlan:
    """The shortest plan that reaches a better tip on `target`'s branch.

    If blocks must be disconnected, the plan ends at the first block of the branch that outweighs the valid part of the
    active chain, so that the single commit of the reorganisation stays small; the rest is plain extension.
    """
    tip = tree.tip
    if target.height > tip.height + EXTENSION_STEP:
        ahead = target.ancestor(tip.height + EXTENSION_STEP)
        if ahead.descends_from(tip):
            target = ahead
    fork = tree.fork_point(tip, target)
    disconnect = tree.path(fork, tip)[::-1]
    connect = tree.path(fork, target)
    if disconnect:
        lighter = bisect_right(connect, tree.weight(tree.valid_tip), key=tree.weight)
        del connect[lighter + 1 :]
    return ReorgPlan(fork, tuple(disconnect), tuple(connect))


# Finality: the blocks that can no longer be disconnected, since their undo records are pruned or damaged.
#
# A branch that leaves the chain below such a block cannot be followed, however heavy it is. The node then stays on its
# own branch and tells the operator. Nothing of this is stored: the same records are missing after a restart.


class Finality:
    """Finds out which blocks are final, and keeps the chain within what can be disconnected."""

    def __init__(self, tree: BlockTree, overlay: Overlay, outbox: Outbox) -> None:
        self._tree = tree
        self._overlay = overlay
        self._outbox = outbox
        self._told: Entry | None = None
        """The first block of the branch that the operator was last told about."""

    def undo(self, entry: Entry) -> bytes | None:
        """The rows of an active block's undo record. None if it is missing or damaged: then the block is final."""
        try:
            record = self._overlay.undo(entry.hash)
            if record is not None:
                return rows_of_undo(record)
        except (DecodeError, DamagedStoreError):
            pass
        self._tree.finalize(entry)
        self._tell()
        return None

    def allows(self, target: Entry) -> bool:
        """Whether the chain can move to `target`, as far as the lowest block to disconnect tells: pruning begins at the
        bottom. If not, that block is final from now on."""
        tip = self._tree.tip
        fork = self._tree.fork_point(tip, target)
        return fork is tip or self.undo(tip.ancestor(fork.height + 1)) is not None

    def on_outcomes(self, outcomes: Outcomes, now: Now) -> None:
        """Check the best header again if this turn has processed headers."""
        if outcomes.headers:
            self.check_best_header()

    def check_best_header(self) -> None:
        """Make sure that the chain can move to the best header, so that no blocks are downloaded in vain."""
        while not self.allows(self._tree.best_header):
            pass  # each refusal leaves another best header
        self._tell()

    def warnings(self) -> list[str]:
        """A line for the operator while there is a heavier branch that cannot be followed."""
        missed = self._tree.missed
        if missed is None:
            return []
        fork = self._tree.fork_point(self._tree.tip, missed)
        text = (
            f"a heavier branch (block {missed.height}, {hash_hex(missed.hash)}) leaves the chain after block "
            f"{fork.height}, but {why_final(fork.height + 1)}. This node stays on its own branch; to follow the other, "
            "sync again in an empty data directory"
        )
        return [text]

    def _tell(self) -> None:
        """Publish the warning, once for each branch."""
        missed = self._tree.missed
        first = None if missed is None else missed.ancestor(self._tree.fork_point(self._tree.tip, missed).height + 1)
        if first is not None and first is not self._told:
            self._outbox.publish(Notice("warning", *self.warnings()))
        self._told = first


def why_final(height: int) -> str:
    """A clause for the operator about a final block."""
    return f"block {height} can no longer be disconnected, as its undo record is pruned or damaged"
