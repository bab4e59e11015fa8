"""Header intake: all header rules are checked here, in slices, before anything else is done with a block.

Headers come in lists (sync, announcements) that may be long; a bounded number is processed per turn. A long chain must
show its work in a first pass (presync) before any of it is stored. Headers with a time too far ahead of our clock are
set aside and retried later.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from enum import Enum

from pychain import native
from pychain.base.deadlines import Deadlines
from pychain.base.entropy import Entropy
from pychain.base.errors import DecodeError
from pychain.base.time import NS, Now
from pychain.chain.header import Header, decode_headers
from pychain.chain.spec import ChainSpec
from pychain.chain.target import work_from_bits
from pychain.consensus.contextual import check_header_in_context, check_not_too_new
from pychain.consensus.rules import Rule, RuleError
from pychain.consensus.semantic import check_proof_of_work
from pychain.ledger.entry import Entry, EntryBranch
from pychain.ledger.orphans import EarlyBlock, EarlyBlocks
from pychain.ledger.outcomes import HeaderList, Outcomes
from pychain.ledger.packed import INVALID_BRANCH, NEWER_BRANCH
from pychain.ledger.tree import BlockTree

HEADERS_A_TURN = 100
"""About 2 ms of Python, 15 with a retarget rule that reads a window of headers for each, so the loop is not blocked."""
MAX_QUEUED_A_PEER = 4_000
"""Headers queued per peer: an answer to a request, which has up to half of it, and announcements meanwhile."""
SHORT_LIST = 8
"""Lists of up to this many headers that follow a known block are checked first: new tips do not wait behind long
chains."""


class HeaderIntake:
    """Checks headers and adds them to the tree."""

    def __init__(self, tree: BlockTree, entropy: Entropy, outcomes: Outcomes, deadlines: Deadlines) -> None:
        """Each list becomes an outcome once it is checked to its end or its first fault."""
        self._tree = tree
        self._entropy = entropy
        self._outcomes = outcomes
        self._wake = deadlines.add(self)
        self._retry_ns: int | None = None
        """When the first of the early blocks is due."""
        self._short: deque[HeaderList] = deque()
        self._queue: deque[HeaderList] = deque()
        self._queued: dict[int, int] = {}
        """Headers in the queue, by peer."""
        self._early = EarlyBlocks(tree.rulebook.spec.max_future_s)
        self._presyncs: dict[int, Presync] = {}
        self._branch = EntryBranch(tree.tip)
        """The branch of the last accepted header, up to that header."""

    def submit(self, headers: HeaderList) -> bool:
        """Queue a list; False where it is dropped because its peer has sent too many."""
        if headers.peer is not None:
            queued = self._queued.get(headers.peer, 0) + len(headers.headers)
            if queued > MAX_QUEUED_A_PEER:
                return False
            self._queued[headers.peer] = queued
        if len(headers.headers) <= SHORT_LIST and self._tree.get(headers.headers[0].prev_hash) is not None:
            self._short.append(headers)
        else:
            self._queue.append(headers)
        self._wake(0)
        return True

    def connects(self, peer: int, header: Header) -> bool:
        """Whether this header follows a known block, or the last header of this peer's presync."""
        presync = self._presyncs.get(peer)
        is_next = presync is not None and header.prev_hash == presync.last
        return is_next or self._tree.get(header.prev_hash) is not None

    def forget_peer(self, peer: int) -> None:
        """Drop the queued headers of a peer that is gone."""
        self._short = deque(headers for headers in self._short if headers.peer != peer)
        self._queue = deque(headers for headers in self._queue if headers.peer != peer)
        self._queued.pop(peer, None)
        self._end_presync(peer)

    def restart(self) -> None:
        """The tree has forgotten headers: the last accepted one, or the beginning of a presync, may be among them."""
        self._branch = EntryBranch(self._tree.tip)
        self._presyncs.clear()
        self._outcomes.forgotten = True

    @property
    def wants_turn(self) -> bool:
        """Whether headers are queued."""
        return bool(self._short or self._queue)

    def work(self, now: Now) -> None:
        """Do one turn: retry early headers that are due, check up to `HEADERS_A_TURN` headers."""
        if not (self._short or self._queue or self._early):
            return
        for early in self._early.due(now.wall_s) if self._early else ():
            raws = () if early.raw is None else (early.raw,)
            self.submit(HeaderList(early.peer, (early.header,), raws=raws, is_retry=True))
        budget = HEADERS_A_TURN
        while (queue := self._short or self._queue) and budget > 0:
            current = queue[0]
            end = min(len(current.headers), current.checked + budget)
            budget -= max(1, end - current.checked)
            if self._check(current, end, now.wall_s):
                queue.popleft()
                self._uncount(current)
                self._outcomes.headers.append(current)
        self._plan_retry(now)

    def _uncount(self, headers: HeaderList) -> None:
        """A list of a peer has left the queue."""
        if headers.peer is not None:
            self._queued[headers.peer] -= len(headers.headers)
            if not self._queued[headers.peer]:
                del self._queued[headers.peer]

    def _plan_retry(self, now: Now) -> None:
        """Wake when the first of the early blocks is due by the wall clock."""
        due = self._early.next_wall_s()
        self._retry_ns = None if due is None else now.mono_ns + max(0, due - now.wall_s) * NS
        if self._retry_ns is not None:
            self._wake(self._retry_ns)

    def poll(self, now: Now) -> None:
        """Do nothing: `work` has just retried what was due."""

    def deadline(self) -> int | None:
        return self._retry_ns

    def accept(self, header: Header, wall_s: int) -> int:
        """Check one header now, unless it is known. Returns its row. Raises `RuleError` where it breaks a rule."""
        row = self._known(header)
        if row is None:
            check_proof_of_work(self._tree.rulebook.spec, header)
            branch = self._begin(header)
            self._judge(header, branch, wall_s)
            row = self._settle([header], branch)
        return row

    def _known(self, header: Header) -> int | None:
        """The row of a header, None if it is new. Raises `RuleError` where it is known to be invalid."""
        headers = self._tree.headers
        row = headers.find(header.hash)
        if row is not None and headers.has(row, INVALID_BRANCH) and not headers.has(row, NEWER_BRANCH):
            raise RuleError(Rule.PREVIOUS_INVALID, "this block or an ancestor is invalid")
        return row

    def _begin(self, header: Header) -> EntryBranch:
        """The branch that a new header continues."""
        branch, headers = self._branch_to(header.prev_hash), self._tree.headers
        if headers.has(branch.row, INVALID_BRANCH) and not headers.has(branch.row, NEWER_BRANCH):
            raise RuleError(Rule.PREVIOUS_INVALID)
        return branch

    def _judge(self, header: Header, branch: EntryBranch, wall_s: int) -> None:
        """Check a new header on its branch, which grows by it."""
        rulebook = self._tree.rulebook
        try:
            check_header_in_context(rulebook, header, branch)
        except RuleError as error:
            if self._tree.headers.has(branch.row, NEWER_BRANCH):  # the rule may be one that has changed
                raise RuleError(Rule.NEEDS_NEWER, str(error)) from None
            raise
        check_not_too_new(rulebook, header, wall_s)
        branch.grow(header)

    def _settle(self, fresh: Sequence[Header], branch: EntryBranch) -> int:
        """Add the headers by which a branch has grown to the tree. Returns the last one's row."""
        row = self._tree.extend(fresh, branch.row)[-1]
        branch.settle(row)
        return row

    def _branch_to(self, block_hash: bytes) -> EntryBranch:
        """The branch that ends at a block, usually the last one used. Raises `RuleError` where it is unknown."""
        if self._branch.last_hash != block_hash:
            entry = self._tree.get(block_hash)
            if entry is None:
                raise RuleError(Rule.PREVIOUS_UNKNOWN)
            self._branch = EntryBranch(entry)
        return self._branch

    def _check(self, headers: HeaderList, end: int, wall_s: int) -> bool:
        """Check up to `end`; True when the list is finished."""
        presync = self._presync_of(headers, wall_s)
        is_released = True
        try:
            if presync is None:
                self._store(headers, end, wall_s)
            else:
                is_released = self._presync(presync, headers, end, wall_s)
        except RuleError as error:
            headers.error = error.with_traceback(None)  # whose frames would keep the blocks until a full collection
        except PresyncError as error:
            headers.lie = str(error)
        if headers.has_failed:
            if headers.peer is not None:
                self._end_presync(headers.peer)
            return True
        return headers.checked == len(headers.headers) and is_released

    def _store(self, headers: HeaderList, end: int, wall_s: int) -> None:
        try:
            self._accept_all(headers, headers.headers[headers.checked : end], wall_s)
        except RuleError as error:
            if error.rule is Rule.TIME_TOO_NEW:
                is_ours = headers.peer is None and bool(headers.raws)  # a peer's body can be fetched later
                raw = headers.raws[headers.checked] if is_ours else None
                self._early.set_aside(EarlyBlock(headers.headers[headers.checked], headers.peer, raw), wall_s)
            raise

    def _accept_all(self, headers: HeaderList, part: Sequence[Header], wall_s: int) -> None:
        """Accept the next part of a list, up to the first fault. Behind a new header all are new: they are checked in a
        row, and added together."""
        spec, fresh = self._tree.rulebook.spec, list[Header]()
        branch, row = self._branch, None
        try:
            for header in part:
                if fresh and header.prev_hash != fresh[-1].hash:
                    row, fresh = self._settle(fresh, branch), []
                if not fresh and (known := self._known(header)) is not None:
                    row = known
                    headers.checked += 1
                    continue
                check_proof_of_work(spec, header)
                if not fresh:
                    branch = self._begin(header)
                self._judge(header, branch, wall_s)
                fresh.append(header)
                headers.checked += 1
        finally:
            if fresh:
                row = self._settle(fresh, branch)
            if row is not None:
                headers.last = self._tree.entry(row)

    # --- long chains

    def _presync_of(self, headers: HeaderList, wall_s: int) -> Presync | None:
        """The presync that a list continues or starts, None where its headers are stored at once."""
        if headers.peer is None:
            return None
        presync = self._presyncs.get(headers.peer)
        if headers.checked:
            return presync if headers.is_presync else None
        first = headers.headers[0]
        if presync is not None and first.prev_hash == presync.last:
            headers.is_presync = True
            return presync
        parent = self._tree.get(first.prev_hash)
        if parent is None or self._tree.get(headers.headers[-1].hash) is not None:
            return None
        required = stored_work_threshold(self._tree.rulebook.spec, self._tree.tip)
        if required == 0 and headers.is_full:
            required = headers.claimed_work
        if parent.work + _claimed_work(headers.headers) >= required:
            return None
        headers.is_presync = True
        if not headers.is_full:
            headers.checked = len(headers.headers)  # too little work, and no more to come: ignored
            return None
        presync = Presync(self._tree.rulebook.spec, parent, required, self._entropy.bytes(SALT_BYTES), wall_s)
        self._presyncs[headers.peer] = presync
        return presync

    def _presync(self, presync: Presync, headers: HeaderList, end: int, wall_s: int) -> bool:
        """Take the next part of a list, and store what may be stored now; False while some of that is left."""
        presync.take(headers.headers[headers.checked : end])
        headers.checked = end
        self._accept_all(headers, presync.release(HEADERS_A_TURN), wall_s)
        headers.checked = end
        if end < len(headers.headers) or presync.ready:
            return False
        assert headers.peer is not None
        if presync.done:
            self._end_presync(headers.peer)
        elif presync.enough() or headers.is_full:
            headers.resume = (presync.start, presync.last)
        else:
            self._end_presync(headers.peer)  # the chain ended before it had shown enough work
        return True

    def _end_presync(self, peer: int) -> None:
        self._presyncs.pop(peer, None)


def _claimed_work(headers: Sequence[Header]) -> int:
    """Work that the headers claim by their bits; their proof of work is not checked yet."""
    spent: dict[int, int] = {}
    for header in headers:
        spent[header.bits] = spent.get(header.bits, 0) + 1
    return sum(count * _work_or_none(bits) for bits, count in spent.items())


def _work_or_none(bits: int) -> int:
    try:
        return work_from_bits(bits)
    except DecodeError:
        return 0


# Headers presync: a long chain must show its work before its headers are stored (after Bitcoin Core's `headerssync`).
#
# Pass 1 reads all headers once, checks that they are a chain with proof of work, sums the work, and keeps one salted
# bit of the hash of every 512th. If the work is enough, the headers are requested again. Pass 2 holds them back until
# they have shown that work a second time, or until `HELD_BACK` later ones have matched the bits: a peer that sends
# another chain is caught with probability 1/2 at each bit, and cannot know which hashes would pass.

HEADERS_PER_SECOND = 6
"""A chain cannot grow faster for long: a header's time must be above the median of the last eleven, so time moves on by
a second every six headers."""
THRESHOLD_BLOCKS = 144
"""A branch that left the active chain less than this many blocks ago, at the tip's difficulty, needs no presync."""
SALT_BYTES = 16
COMMITMENT_PERIOD = 512
"""Headers to a kept bit: a chain of ten years at the fastest pace takes half a megabyte."""
HELD_BACK = 16 * COMMITMENT_PERIOD
"""Headers held back in pass 2, 640 KiB: a wrong one is stored with a chance of one in 65,536."""


class PresyncError(Exception):
    """The peer's chain fails presync; the text says why."""


class Pass(Enum):
    """Which pass is under way."""

    WORK = 1
    STORE = 2


class Presync:
    """The presync of one peer's long chain, from a known entry on."""

    def __init__(self, spec: ChainSpec, start: Entry, required_work: int, salt: bytes, wall_s: int) -> None:
        """`required_work`: chain work from genesis that pass 1 must reach. `salt` is secret."""
        self._spec = spec
        self._start = start
        self._required = required_work
        self._salt = salt
        self._first_bit = int.from_bytes(salt, "big") % COMMITMENT_PERIOD
        """The first header whose bit is kept: a peer cannot know which ones are."""
        self._limit = HEADERS_PER_SECOND * max(1, wall_s + spec.max_future_s - spec.genesis_time)
        self._work = start.work
        """Chain work up to the last header of this pass."""
        self._count = 0
        """Headers of this pass."""
        self._bits = bytearray()
        self._held: deque[bytes] = deque()
        """Headers of pass 2 that may not be stored yet."""
        self._last = start.hash
        self.state = Pass.WORK

    @property
    def start(self) -> Entry:
        """The known entry that the chain builds on."""
        return self._start

    @property
    def last(self) -> bytes:
        """Hash of the last header of this pass, which the next one must build on."""
        return self._last

    @property
    def _has_shown(self) -> bool:
        return self._work >= self._required

    @property
    def ready(self) -> int:
        """Number of headers that may be stored now."""
        return len(self._held) if self._has_shown else max(0, len(self._held) - HELD_BACK)

    @property
    def done(self) -> bool:
        """Whether the chain has shown its work twice, and all its headers so far are released."""
        return self.state is Pass.STORE and self._has_shown and not self._held

    def take(self, headers: Sequence[Header]) -> None:
        """Take headers that follow `last`. PresyncError at the first fault; RuleError if a header lacks proof of
        work."""
        for header in headers:
            if header.prev_hash != self._last:
                raise PresyncError("the headers do not continue the last ones")
            check_proof_of_work(self._spec, header)
            if self._count % COMMITMENT_PERIOD == self._first_bit:
                self._commit(header)
            self._last = header.hash
            self._work += work_from_bits(header.bits)
            self._count += 1
        if self.state is Pass.STORE:
            self._held.extend([header.raw for header in headers])
        elif self._count > self._limit:
            raise PresyncError(f"over {self._limit} headers, more than time allows since genesis")

    def release(self, count: int) -> Sequence[Header]:
        """Up to `count` of the headers that may be stored, oldest first."""
        return decode_headers([self._held.popleft() for _ in range(min(count, self.ready))])

    def enough(self) -> bool:
        """Whether pass 1 has found the required work. If so, pass 2 begins: request the headers after `start` again."""
        if self.state is Pass.WORK and self._has_shown:
            self.state = Pass.STORE
            self._last, self._work, self._count = self._start.hash, self._start.work, 0
            return True
        return False

    def _commit(self, header: Header) -> None:
        """Keep the bit of a header, or compare it in pass 2."""
        bit = native.sha256d(self._salt + header.hash)[0] & 1
        place = self._count // COMMITMENT_PERIOD
        if self.state is Pass.WORK:
            if place % 8 == 0:
                self._bits.append(0)
            self._bits[-1] |= bit << place % 8
        elif place >= 8 * len(self._bits) or bit != self._bits[place // 8] >> place % 8 & 1:
            raise PresyncError("the headers differ from those of the first pass")


def stored_work_threshold(spec: ChainSpec, tip: Entry) -> int:
    """Chain work below which headers need presync; 0 while the chain is young."""
    recent = THRESHOLD_BLOCKS * work_from_bits(tip.header.bits)
    return max(spec.min_chain_work, tip.work - recent, 0)
