"""Keeps one application at the node's durable tip, and serves its reads there.

One task gives the worker one job at a time, and always chooses the first of these that applies:

1. Start the worker, if it is not running.
2. Undo blocks that have left the active chain, or whose version no longer loads.
3. Execute the next blocks, unless the application is stalled.
4. Serve the oldest waiting reads. Equal reads of a table or a view are executed once for each head.

A read therefore sees the tip, and reads delay a block by the time limit of one. Each choice depends only on the
worker's head and the node's tip, never on which events were seen, so crashes and reverts need no code of their own.
Block tree entries are not kept across an `await`, because `dev_revert` deletes them.
"""

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import groupby
from typing import Literal, NamedTuple

from pychain.api.backend import Backend
from pychain.api.consistency import must_wait_for_commit, wait_until_consistent
from pychain.api.errors import Code, RpcError
from pychain.api.runtime import Signal, Task
from pychain.api.views.applications import AppState
from pychain.base.rolling import drop_oldest
from pychain.chain.header import HEADER_BYTES
from pychain.extras.apps.digest_log import DigestLog
from pychain.extras.apps.history import History, explain_upgrade
from pychain.extras.apps.jobs import (
    Connect,
    EmptyBlocks,
    Failure,
    Found,
    GetRows,
    ListReceipts,
    Moved,
    Read,
    Rewind,
    RunView,
    WorkerEndedError,
    WorkerHost,
)

READ_WAIT_S = 10.0
"""How long a read waits for the application to reach the tip and to serve the reads before it."""
MAX_WAITING_READS = 8_192
"""Further reads are refused at once. After a block, a thousand phones may each send several at the same moment."""
MAX_ANSWERS, MAX_ANSWER_BYTES = 64, 256_000
"""The number and the size of the answers that are kept for equal reads. A page needs a handful."""
BATCH_READS = 16
"""The most reads in one message to the worker. A message costs more than a short view."""
READ_AHEAD = 64
"""The most further reads in that message. They are the next calls of the batches that those reads belong to."""
MAX_DEATHS = 3
"""The application is stalled if its worker ends this often in one block, or while it starts."""
RETRY_S = 1.0
"""The pause before the next try, if a block cannot be read or the worker does not start."""
BATCH_BLOCKS, BATCH_BYTES = 2_000, 2_000_000
"""A job ends with the block that reaches one of these limits. The worker stores a job's blocks in one transaction."""

type SharedRead = RunView | GetRows | ListReceipts
"""The reads whose answer depends only on the head."""
type MakeRead = Callable[[], Read]
"""Makes a read that depends on the mempool. It is called when the read's turn comes, to see the mempool of that tip."""
type Log = Callable[[Literal["info", "warning", "error"], str], None]


class _Stall(NamedTuple):
    """A block that cannot be executed on this machine."""

    blockhash: bytes
    error: str


class _WaitingRead:
    """A read in the queue. `ahead` has its caller's next reads, which the worker executes too if it has time."""

    def __init__(self, job: SharedRead | MakeRead, done: Signal, ahead: Sequence[SharedRead | MakeRead]) -> None:
        self.job = job
        self.done = done
        self.ahead = ahead
        self.results_ahead: list[Found | Failure] = []
        self.result: Found | Failure | RpcError | None = None
        self.is_retry = False
        """Whether the worker has ended during this read, or during another one of the same message."""
        self.is_late = False
        """Whether its time to wait ran out while the worker had it."""

    def finish(self, result: Found | Failure | RpcError) -> None:
        self.result = result
        self.done.set()


class Follower:
    """Drives the worker of one application.

    log: writes a line to the node's log.
    on_move: is called when the head has changed.
    """

    def __init__(self, backend: Backend, log: Log, on_move: Callable[[], None]) -> None:
        self._backend = backend
        self._queries = backend.queries
        self._log = log
        self._on_move = on_move
        self._wakeup = backend.signal()
        self.wake = self._wakeup.set
        """Makes the follower compare its head with the node's tip."""
        self._reads: deque[_WaitingRead] = deque()
        self._serving: list[_WaitingRead] = []
        self._task: Task | None = None

    def follow(self, host: WorkerHost) -> None:
        """Start following the chain with a list of versions, in place of the previous list if there is one."""
        self._stop()
        self.host = host
        self.head = host.description.genesis
        upgrade_warning = explain_upgrade(host.description.name, is_published=host.is_published)
        self.history = History(self.digest_at, partial(self._log, "warning"), upgrade_warning)
        self.history.on_opened(None, host.previous)
        self._digests = DigestLog(self.head)
        self._answers: dict[SharedRead | MakeRead, Found] = {}
        """The latest answers at this head, to reads that depend on nothing else."""
        self._stall: _Stall | None = None
        self._obstacle: str | None = None
        """Why the worker does not start or the next block cannot be read. Unlike a stall, this is tried again."""
        self._deaths: list[bytes | None] = []
        """The blocks in which the worker has ended since its last success. None stands for no block."""
        self._task = self._backend.spawn(self._run())

    def close(self, error: RpcError) -> None:
        """End the worker, and fail the waiting reads with this error."""
        self._stop()
        self._fail_reads(error)

    def _stop(self) -> None:
        """End the task and the worker. Reads that are being served return to the queue."""
        if self._task is not None:
            self._task.cancel()
            self._task = None
            self.host.close()
        self._requeue_unserved()

    # --- state

    @property
    def error(self) -> str | None:
        """Why the application is stalled, or None if it is not."""
        return self.code_error or self._obstacle

    @property
    def code_error(self) -> str | None:
        """Why the application's code cannot execute the next block, or None if nothing is known against it."""
        if self.head.height >= self.host.description.last_height:
            return self.host.description.error
        blocked = None if self._stall is None else self._queries.entry(self._stall.blockhash)
        if self._stall and blocked and blocked.height == self.head.height + 1 and self._queries.is_active(blocked):
            return self._stall.error
        return None

    @property
    def state(self) -> AppState:
        if self.error is not None:
            return "stalled"
        return "ready" if self._is_at_tip else "syncing"

    @property
    def _is_at_tip(self) -> bool:
        return self.host.is_open and self.head.blockhash == self._queries.tip.hash

    def digest_at(self, blockhash: bytes) -> bytes | None:
        """Returns the digest after a block, or None if the block is not the head or one of its recent ancestors."""
        head, entry = self._queries.entry(self.head.blockhash), self._queries.entry(blockhash)
        if head is None or entry is None or not head.descends_from(entry):
            return None
        return self._digests.at(entry.height)

    # --- reads

    async def read(self, job: SharedRead | MakeRead) -> Found | Failure:
        """Execute a read at the node's tip. Raises RpcError if the application is stalled, behind or too busy."""
        results, _ = await self.read_first([job])
        return results[0]

    async def read_first(self, jobs: Sequence[SharedRead | MakeRead]) -> tuple[list[Found | Failure], bool]:
        """Execute the first read like `read`, and as many of the next ones as the worker does in the same message.

        Returns their results, and whether the worker has ended meanwhile, which one of the next reads may have caused.
        If that has used up the time of the first read, there are no results, and the caller repeats it alone.
        """
        job = jobs[0]
        if self.code_error is not None:  # the worker may still be starting again after its time limit
            raise self._stalled()
        if self._is_at_tip and not must_wait_for_commit(self._backend) and (answer := self._answers.get(job)):
            return [answer], False
        if len(self._reads) >= MAX_WAITING_READS:
            raise self._not_ready(f"is too busy, with {MAX_WAITING_READS} reads waiting; try again later")
        read = _WaitingRead(job, self._backend.signal(), jobs[1 : 1 + READ_AHEAD])
        self._reads.append(read)
        self.wake()
        if not await read.done.wait(READ_WAIT_S) and read.result is None:
            if read not in self._serving:
                self._reads.remove(read)
                raise self._too_late()
            # The worker may have begun this read, and then its own time limit ends it.
            read.is_late = True
            await read.done.wait()
        assert read.result is not None
        if isinstance(read.result, RpcError):
            if read.is_retry and read.ahead:
                return [], True
            raise read.result
        return [read.result, *read.results_ahead], read.is_retry

    def _not_ready(self, why: str) -> RpcError:
        return RpcError(Code.IN_INITIAL_DOWNLOAD, f"the application {self.host.description.name} {why}")

    def _stalled(self) -> RpcError:
        return self._not_ready(f"is stalled at block {self.head.height:,}: {self.error}")

    def _fail_reads(self, error: RpcError) -> None:
        while self._reads:
            self._reads.popleft().finish(RpcError(error.code, error.message))

    def _too_late(self) -> RpcError:
        behind = f"is at block {self.head.height:,} of {self._queries.tip.height:,}"
        why = "is busy with other reads" if self._is_at_tip else behind
        return self._not_ready(f"{why} after {READ_WAIT_S:g} seconds; try again later")

    async def _serve_reads(self) -> None:
        """Serve the oldest reads, unless the tip moves while the chain and the mempool become consistent."""
        if must_wait_for_commit(self._backend):
            await wait_until_consistent(self._backend)
            if not (self._reads and self._is_at_tip):
                return
        reads = self._serving = self._next_reads()
        if not reads:
            return
        # The worker may leave the last reads undone, so those that nobody waits for yet come last.
        ahead = [(read, job) for read in reads if not read.is_retry for job in read.ahead][:READ_AHEAD]
        jobs = [read.job for read in reads] + [job for _, job in ahead]
        try:
            results = await self.host.read([job() if callable(job) else job for job in jobs])
        except WorkerEndedError as error:
            # Another read or a kill from outside may be the cause, so a read is usually blamed only at a second try.
            is_cause = len(jobs) == 1 and (error.is_timeout or reads[0].is_retry)
            results = [Failure("failed", str(error))] if is_cause else []
            for read in reads:
                read.is_retry = True
        for job, result in zip(jobs, results, strict=False):
            if not callable(job) and isinstance(result, Found) and len(result.json) <= MAX_ANSWER_BYTES:
                self._answers[job] = result
        drop_oldest(self._answers, keep=MAX_ANSWERS)
        for (read, _), result in zip(ahead, results[len(reads) :], strict=False):
            read.results_ahead.append(result)
        for read, result in zip(reads, results, strict=False):
            read.finish(result)
        self._requeue_unserved()

    def _next_reads(self) -> list[_WaitingRead]:
        """Pops the reads for one message to the worker, and finishes those on the way whose answer is known."""
        count = 1 if self._reads[0].is_retry else BATCH_READS
        reads: list[_WaitingRead] = []
        while self._reads and len(reads) < count:
            read = self._reads.popleft()
            if (answer := self._answers.get(read.job)) is None:
                reads.append(read)
            else:
                read.finish(answer)
        return reads

    def _requeue_unserved(self) -> None:
        """Returns the reads that the worker has not served to the front of the queue, unless their time is over."""
        unserved, self._serving = [read for read in self._serving if read.result is None], []
        for read in reversed(unserved):
            if read.is_late:
                read.finish(self._too_late())
            else:
                self._reads.appendleft(read)

    # --- following the chain

    async def _run(self) -> None:
        while True:
            self._wakeup.clear()
            try:
                await self._step()
            except WorkerEndedError as error:
                self._on_death(error)
            if self._obstacle is not None:
                self._fail_reads(self._not_ready(f"is stalled: {self._obstacle}"))
                await self._backend.clock.sleep(RETRY_S)

    async def _step(self) -> None:
        """Do the most urgent job, or wait until there is one."""
        queries = self._queries
        if self._stall is not None and not self._is_active(self._stall.blockhash):
            self._stall = None
        last_height = self.host.description.last_height
        if last_height == 0 and not self.host.is_open:  # loading keeps ending the worker
            await self._wait_while_stalled()
        elif not self.host.is_open:
            await self._open()
        elif self.head.height > last_height:
            self._on_moved(await self.host.move(Rewind(last_height)))
        elif self._is_at_tip and self.head.height < last_height:
            self._reset_failures()
            await (self._serve_reads() if self._reads else self._wakeup.wait())
        elif not self._is_active(self.head.blockhash):
            # After `dev_revert` the node no longer knows the head, so the fork is found one block at a time.
            entry = queries.entry(self.head.blockhash)
            height = self.head.height - 1 if entry is None else queries.fork_point(entry, queries.tip).height
            self._on_moved(await self.host.move(Rewind(height)))
            self._reset_failures()
        elif hashes := self._next_hashes():
            await self._connect(hashes)
        else:
            await self._wait_while_stalled()

    async def _open(self) -> None:
        """Start the worker, which loads the files of a published application."""
        moved = await self.host.open(self.wake)
        if (error := self.host.description.error) is not None:
            self._log("error", f"it cannot pass block {self.host.description.last_height:,}: {error}")
        if moved.discarded is not None:
            cause = "its file has" if moved.discarded.has_new_files else "the version of Python or pychain has"
            self._log("info", f"{cause} changed, so its tables are rebuilt from block 1")
        self.history.on_opened(moved.discarded, self.host.previous)
        self._digests.replace(moved.heads)
        self._on_moved(moved)

    async def _wait_while_stalled(self) -> None:
        self._reset_failures()
        self._fail_reads(self._stalled())
        await self._wakeup.wait()

    def _is_active(self, blockhash: bytes) -> bool:
        entry = self._queries.entry(blockhash)
        return entry is not None and self._queries.is_active(entry)

    def _next_hashes(self) -> list[bytes]:
        """Returns the hashes of the active blocks after the head, up to a batch and not including a stalled block."""
        tip = self._queries.tip
        last = min(self.head.height + BATCH_BLOCKS, tip.height, self.host.description.last_height)
        hashes = list(map(tip.ancestor_hash, range(self.head.height + 1, last + 1)))
        if self._stall is not None and self._stall.blockhash in hashes:
            del hashes[hashes.index(self._stall.blockhash) :]
        return hashes

    async def _connect(self, hashes: list[bytes]) -> None:
        """Execute the first of these blocks, and as many of the others as fit in one job."""
        blocks = await self._backend.run_in_thread(partial(_read_blocks, self._backend, hashes))
        if not blocks:
            # The node downloads a damaged block again. A block that has left the chain meanwhile is no obstacle.
            if self._is_active(hashes[0]):
                self._set_obstacle(f"block {self.head.height + 1:,} cannot be read from the node's store")
            return
        first_height = self.head.height + 1
        moved = await self.host.move(Connect(blocks))
        self._on_moved(moved)
        self._reset_failures()
        if moved.error is not None:
            self._set_stall(hashes[moved.head.height + 1 - first_height], moved.error)

    def _on_moved(self, moved: Moved) -> None:
        """Record the worker's new head."""
        self.head = moved.head
        self._digests.extend(moved.heads or [moved.head])
        self._answers.clear()
        for line in moved.warnings:
            self._log("warning", line)
        self.history.on_moved(moved.head.height, self._digests.first_height)
        self._on_move()

    def _reset_failures(self) -> None:
        """Forget the failed tries, because a job has succeeded or none is needed."""
        self._deaths.clear()
        self._obstacle = None

    def _on_death(self, error: WorkerEndedError) -> None:
        """Count an end of the worker, and stall the application if another try is pointless."""
        self._deaths.append(error.blockhash)
        if not error.is_timeout and self._deaths.count(error.blockhash) < MAX_DEATHS:
            self._log("warning", f"{error}; starting it again")
        elif error.blockhash is None:
            self._set_obstacle(str(error))
        else:
            self._set_stall(error.blockhash, str(error))

    def _set_stall(self, blockhash: bytes, error: str) -> None:
        self._stall = _Stall(blockhash, error)
        self._log("error", f"stalled: {error}")

    def _set_obstacle(self, error: str) -> None:
        if error != self._obstacle:
            self._log("error", f"stalled: {error}")
        self._obstacle = error


def _read_blocks(backend: Backend, hashes: list[bytes]) -> list[bytes | EmptyBlocks]:
    """Read raw blocks on a thread, until they fill a job or one is missing or damaged. Empty ones are only counted."""
    blocks: list[bytes | EmptyBlocks] = []
    size = 0
    # The number of transactions follows the header, and the first one is the coinbase.
    for is_empty, group in groupby(_read_each(backend, hashes), key=lambda block: block[1][HEADER_BYTES] == 1):
        if is_empty:
            empty = [blockhash for blockhash, _ in group]
            blocks.append(EmptyBlocks(len(empty), empty[-1]))
            continue
        for _, raw in group:
            blocks.append(raw)
            size += len(raw)
            if size >= BATCH_BYTES:
                return blocks
    return blocks


def _read_each(backend: Backend, hashes: list[bytes]) -> Iterator[tuple[bytes, bytes]]:
    """Yields the hash and the bytes of each block, up to the first that is missing or damaged."""
    with suppress(OSError):
        while hashes and (run := backend.read_bodies(hashes)):
            yield from zip(hashes, run, strict=False)
            hashes = hashes[len(run) :]
