"""The miner's connection to a Stratum server.

It logs in, passes jobs to the search threads, submits their shares, and reconnects with backoff if the connection is
lost.
"""

import asyncio
import itertools
import os
import random
import socket
import threading
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from urllib.parse import unquote, urlsplit

from pychain import native
from pychain.base.errors import DecodeError, PychainError
from pychain.base.input import advise_on_url_login
from pychain.base.time import NS
from pychain.base.version import __version__
from pychain.extras.stratum.client import (
    MAX_LINE_BYTES,
    Assignment,
    ClientState,
    Event,
    LoggedIn,
    Lost,
    NewWork,
    PoolSession,
    Send,
    ServerNotice,
    Share,
    ShareResult,
)
from pychain.extras.stratum.lines import LineFramer
from pychain.extras.stratum.miner.job import PoolJob
from pychain.mining.function_thread import FunctionThread, SearchFunction
from pychain.mining.threads import SearchThreads
from pychain.system.lookups import connect_socket
from pychain.system.proxy import ProxyClient
from pychain.system.sleeping import sleep

AGENT = f"pychain/{__version__}"
SCHEMES = ("stratum+tcp", "tcp")
_NO_URL = "invalid URL of a Stratum server: expected stratum+tcp://HOST:PORT"
"""The message does not quote the URL, because the URL may contain a password."""
READ_BYTES = 64 * 1024
DIAL_TIMEOUT_S = 15.0
LOGIN_TIMEOUT_S = 30.0
"""The time allowed for each response during the login."""
SILENCE_S = 300.0
"""A server sends a job at least once a minute, so a connection that is silent for this long counts as lost."""
FIRST_PAUSE_S, LONGEST_PAUSE_S = 1.0, 60.0
"""The bounds of the delay between connection attempts. The delay doubles until a login succeeds."""
MAX_UNANSWERED = 32
"""The most shares that may await the server's response. The limit is reached only if shares are far too easy."""
MAX_REASONS = 8
"""The most rejection reasons that are counted separately."""
SOLVED_WAIT_S = 2.0
"""How long to wait for a new job after finding a block, before the search resumes on the old job."""

type Fields = dict[str, str | int | float | bool | dict[str, int]]
type EventCallback = Callable[[str, str, Fields], None]
"""A callback for miner events. It receives the kind of event, a human-readable line, and machine-readable fields."""


class UnreachableServerError(PychainError):
    """The first connection could not be made."""


class RefusedUserError(PychainError):
    """The server rejected the login."""


@dataclass(frozen=True, slots=True)
class Server:
    """The address of a Stratum server and the login for it. `password` is left out of the repr."""

    host: str
    port: int
    user: str = ""
    password: str = field(default="x", repr=False)

    @classmethod
    def parse(cls, url: str) -> Server:
        """Parse `[stratum+tcp://][user[:password]@]host:port`. Raises `DecodeError` if the URL is invalid."""
        try:
            parts = urlsplit(url if "://" in url else f"{SCHEMES[0]}://{url}")
            host, port = parts.hostname, parts.port
        except ValueError:
            raise DecodeError(_NO_URL + advise_on_url_login(url)) from None
        if parts.scheme not in SCHEMES or not host or not port:
            raise DecodeError(_NO_URL + advise_on_url_login(url))
        return cls(host, port, unquote(parts.username or ""), unquote(parts.password or "x"))

    @property
    def host_port(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


@dataclass
class Tally:
    """A miner's statistics.

    block_hashes: the expected number of hashes for one block.
    refusals: the number of rejected shares for each reason that the server gave.
    stale: the shares that were found too late to be submitted.
    blocks: the accepted shares that also met the network's target. Stratum does not report which of them joined
    the chain.
    """

    begun_ns: int = field(default_factory=time.monotonic_ns)
    connected: bool = False
    difficulty: float = 0.0
    block_hashes: float = 0.0
    jobs: int = 0
    accepted: int = 0
    refusals: Counter[str] = field(default_factory=Counter)
    stale: int = 0
    blocks: int = 0

    @property
    def rejected(self) -> int:
        return self.refusals.total()

    def reject(self, reason: str) -> None:
        """Count a rejected share. Reasons beyond the first `MAX_REASONS` are counted together, to bound the memory."""
        self.refusals[reason if reason in self.refusals or len(self.refusals) < MAX_REASONS else "other reasons"] += 1


class PoolMiner:
    """Mines for one server until it is cancelled."""

    def __init__(
        self, server: Server, searcher: int | SearchFunction, tell: EventCallback, proxy: ProxyClient | None = None
    ) -> None:
        """Create a miner on the running event loop.

        searcher: the number of threads that search with the C core, or the function that searches in their place.
        tell: called with each event of the miner, such as a login or the result of a share.
        proxy: the proxy to connect through, or None to connect directly.
        """
        self.server = server
        self.tally = Tally()
        self._report = tell
        self._proxy = proxy
        self._loop = asyncio.get_running_loop()
        self._failed: asyncio.Future[None] = self._loop.create_future()
        self.function_name: str | None = None
        if isinstance(searcher, int):
            self._search = SearchThreads(searcher, self._fail)
        else:
            self._search = FunctionThread(searcher, self._fail)
            self.function_name = searcher.name
        self._session: PoolSession | None = None
        self._writer: asyncio.StreamWriter | None = None
        self._share_permits = threading.Semaphore(MAX_UNANSWERED)
        self._extranonce2_counter = itertools.count()
        self._job: PoolJob | None = None
        self._roll_versions = True
        self._pause_s = FIRST_PAUSE_S
        self._searching_since_ns: int | None = None
        self._searched_ns = 0
        """The duration of the searches that have ended."""

    @property
    def is_waiting(self) -> bool:
        """Whether the miner has no work, because it has no job or has found its job's block."""
        return self._searching_since_ns is None

    @property
    def threads(self) -> int:
        return self._search.threads

    @property
    def hashes(self) -> int:
        """The number of hashes computed so far."""
        return self._search.hashes

    def hash_rate(self) -> float:
        """Returns the recent hash rate, in hashes per second."""
        return self._search.hash_rate()

    def average_rate(self) -> float:
        """Returns the average hash rate since the start, including pauses."""
        return self.hashes * NS / max(time.monotonic_ns() - self.tally.begun_ns, 1)

    def waiting_fraction(self) -> float:
        """Returns the fraction of the time since the start in which the miner had no work."""
        now_ns = time.monotonic_ns()
        current_ns = 0 if self._searching_since_ns is None else now_ns - self._searching_since_ns
        return 1 - (self._searched_ns + current_ns) / max(now_ns - self.tally.begun_ns, 1)

    async def run(self, *, patient: bool) -> None:
        """Mine until cancelled.

        Raises `UnreachableServerError` if the first connection fails, unless `patient` is set. Raises
        `RefusedUserError` if the server rejects the login. If a search thread fails, its exception is raised here.
        """
        serving = self._loop.create_task(self._mine_with_reconnects(patient))
        try:
            await asyncio.wait((serving, self._failed), return_when=asyncio.FIRST_COMPLETED)
            for each in (self._failed, serving):
                if each.done():
                    each.result()
        finally:
            serving.cancel()
            await asyncio.gather(serving, return_exceptions=True)
            self._search.close()

    async def _mine_with_reconnects(self, patient: bool) -> None:
        """Connect and mine forever, reconnecting with exponential backoff.

        Raises `UnreachableServerError` if the first attempt fails and `patient` is not set.
        """
        while True:
            try:
                reason = await self._connect_and_mine()
                # The server was reachable once, so later failures are retried instead of raised.
                patient = True
            except OSError as error:
                reason = _describe_error(error)
                if not patient:
                    raise UnreachableServerError(f"cannot reach {self.server.host_port}: {reason}") from None
            pause_s = self._pause_s * random.uniform(0.5, 1.0)  # the miners of a farm should not all reconnect at once
            self._pause_s = min(2 * self._pause_s, LONGEST_PAUSE_S)
            text = f"not connected to {self.server.host_port} ({reason}), again in {pause_s:.1f} s"
            self._report("disconnected", text, {"reason": reason, "retry_s": round(pause_s, 1)})
            await sleep(pause_s)

    async def _connect_and_mine(self) -> str:
        """Connect and mine until the connection ends, and return the reason. Raises `OSError` if the dial fails."""
        reader, self._writer = await self._dial(self.server.host, self.server.port)
        session = PoolSession(self.server.user, self.server.password, AGENT, roll_versions=self._roll_versions)
        self._session = session
        # Shares that the old connection left unanswered never release the semaphore, so start with a new one.
        self._share_permits = threading.Semaphore(MAX_UNANSWERED)
        self._extranonce2_counter = itertools.count()
        try:
            return await self._serve(session, reader)
        finally:
            # If the connection ended during `mining.configure`, the server may not support it, so the next attempt
            # skips it.
            self._roll_versions = session.state is not ClientState.CONFIGURING
            if self._job is not None:
                self._job.expired.set()
            self._session = self._job = None
            self._search.stop()
            self._begin_waiting()
            self.tally.connected = False
            self._writer.close()

    async def _dial(self, host: str, port: int) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Open a TCP connection to the server, through the proxy if one is set."""
        if self._proxy is None:
            stream = await connect_socket(host, port, timeout_s=DIAL_TIMEOUT_S)
        else:
            stream = await self._proxy.connect(host, port)
        return await asyncio.open_connection(sock=stream)

    async def _serve(self, session: PoolSession, reader: asyncio.StreamReader) -> str:
        """Run a Stratum session until it ends, and return the reason.

        Raises `RefusedUserError` if the login is rejected.
        """
        framer = LineFramer(MAX_LINE_BYTES)
        lost = self._execute_events(session.open())
        while lost is None:
            working = session.state is ClientState.WORKING
            try:
                async with asyncio.timeout(SILENCE_S if working else LOGIN_TIMEOUT_S):
                    data = await reader.read(READ_BYTES)
                lines = framer.feed(data)
            except TimeoutError:
                return "the server is silent"
            except OSError as error:
                return _describe_error(error)
            except DecodeError as error:
                return str(error)
            if not data:
                return "the server closed the connection"
            for line in lines:
                lost = lost or self._execute_events(session.receive(line))
        if lost.final:
            raise RefusedUserError(f"{self.server.host_port}: {lost.reason}")
        return lost.reason

    def _execute_events(self, events: list[Event]) -> Lost | None:
        """Execute the session's events in order.

        Returns the `Lost` event if the session has ended, and None otherwise.
        """
        assert self._writer is not None
        for event in events:
            match event:
                case Send(line):
                    self._writer.write(line)
                case NewWork(assignment):
                    self.tally.jobs += 1
                    self.tally.difficulty = assignment.difficulty
                    self.tally.block_hashes = 2**256 / (assignment.block_target + 1)
                    self._start(assignment)
                case ShareResult():
                    self._on_share_result(event)
                case LoggedIn():
                    self._pause_s = FIRST_PAUSE_S
                    self.tally.connected = True
                    text = f"mining for {self.server.host_port} as {self.server.user}"
                    self._report("connected", text, {"server": self.server.host_port, "user": self.server.user})
                case ServerNotice(text):
                    self._report("message", f"{self.server.host_port} says: {text}", {"text": text})
                case Lost():
                    return event
        return None

    # --- work and shares

    def _start(self, assignment: Assignment) -> None:
        """Start the search threads on a job, replacing the previous job."""
        # A search may end long after its job was replaced. Its share still counts if the new job is only a refresh.
        if self._job is not None and self._job.is_refreshed_by(assignment):
            expired = self._job.expired
        else:
            expired = native.StopFlag()
            if self._job is not None:
                self._job.expired.set()
        self._job = PoolJob(assignment, self._extranonce2_counter, self._share_permits, self._found, expired)
        self._search.start(self._job)
        if self._searching_since_ns is None:
            self._searching_since_ns = time.monotonic_ns()

    def _begin_waiting(self) -> None:
        """Record that the search has stopped until the next job."""
        if self._searching_since_ns is not None:
            self._searched_ns += time.monotonic_ns() - self._searching_since_ns
            self._searching_since_ns = None

    def _found(self, share: Share) -> None:
        """Hand a share from a mining thread over to the event loop."""
        self._loop.call_soon_threadsafe(self._submit, share)

    def _submit(self, share: Share) -> None:
        """Send a share to the server, or count it as stale if the connection is lost or the chain tip has changed."""
        job = self._job
        if self._session is None or job is None or job.assignment.job.prev_hash != share.assignment.job.prev_hash:
            self.tally.stale += 1
            self._share_permits.release()
            return
        self._execute_events(self._session.submit(share))
        # Finding a block stopped the search. Resume it if the server does not send a new job soon.
        if share.is_block:
            job.stop.set()  # the block may come from an earlier job
            self._loop.call_later(SOLVED_WAIT_S, self._resume, job)
        if job.stop.is_set():
            self._begin_waiting()

    def _resume(self, job: PoolJob) -> None:
        """Restart the search on `job` if the server has sent no new job since we found a block."""
        if self._job is job:
            self._start(job.assignment)

    def _on_share_result(self, result: ShareResult) -> None:
        """Count and report the server's verdict on a share, and allow another share to be submitted."""
        self._share_permits.release()
        tally, share = self.tally, result.share
        fields: Fields = {
            "accepted": result.refusal is None,
            "difficulty": share.assignment.difficulty,
            "block": share.is_block,
        }
        if result.refusal is None:
            tally.accepted += 1
            tally.blocks += share.is_block
            self._report("share", "share accepted (a block candidate)" if share.is_block else "share accepted", fields)
        else:
            tally.reject(result.refusal)
            self._report("share", f"share rejected: {result.refusal}", {**fields, "refusal": result.refusal})

    def _fail(self, error: BaseException) -> None:
        """Hand an exception from a mining thread over to the event loop, where it ends `run`."""
        self._loop.call_soon_threadsafe(self._end_with, error)

    def _end_with(self, error: BaseException) -> None:
        """Make `run` raise `error`, unless another thread has already failed."""
        if not self._failed.done():
            self._failed.set_exception(error)


def _describe_error(error: OSError) -> str:
    """Returns the operating system's description of a network error, in lower case."""
    # asyncio replaces the system's text with its own, so look it up by number. The resolver has its own numbers.
    words = os.strerror(error.errno) if error.errno and not isinstance(error, socket.gaierror) else error.strerror
    return (words or str(error) or "timed out").lower()
