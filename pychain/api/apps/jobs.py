"""The jobs that a follower gives to an application's worker, their results, and the host that carries them.

A daemon sends these objects to a child process, so they are all MessagePack structs. Hashes are raw bytes.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Literal, Protocol

from msgspec import Struct

from pychain.apps.storage import Head
from pychain.base.errors import PychainError


class Message(Struct, frozen=True, tag=True, array_like=True):
    """The base class of jobs and results."""


class Connect(Message, frozen=True):
    """Execute consecutive raw blocks that follow the head. Result: `Moved`."""

    blocks: list[bytes]


class Rewind(Message, frozen=True):
    """Undo all blocks above a height. Result: `Moved`."""

    height: int


class RunView(Message, frozen=True):
    """Run a view with arguments in JSON."""

    view: str
    arguments: bytes


class DryRun(Message, frozen=True):
    """Execute a sender's raw pending transfers and then a call, in a block with this time, and keep nothing."""

    sender: bytes
    action: str
    arguments: bytes
    pending: list[bytes]
    time: int


class GetRows(Message, frozen=True):
    """Read a page of a table."""

    table: str
    after: str | None
    limit: int


class GetReceipt(Message, frozen=True):
    """Read a receipt.

    place: the height of the transfer's block and its position there, if it is mined.
    pending: the raw transfer, if it is in the mempool.
    """

    txid: bytes
    place: tuple[int, int] | None
    pending: bytes | None


class ListReceipts(Message, frozen=True):
    """Read a page of receipts."""

    before: str | None
    limit: int


Read = RunView | DryRun | GetRows | GetReceipt | ListReceipts
"""The jobs that change nothing. Their result is `Found` or `Failure`."""


class Description(Message, frozen=True):
    """An application whose file has been loaded.

    schemas: has the keys `tables`, `actions` and `views`.
    genesis: the head before block 1.
    """

    name: str
    file_sha256: str
    schemas: dict[str, dict[str, Any]]
    genesis: Head


class Moved(Message, frozen=True):
    """The worker's head after it has opened its storage, or has connected or undone blocks.

    digests: the concatenated digests of the last blocks up to the head, as far as the follower does not have them.
    warnings: lines for the node's log.
    error: why the block after the head cannot be executed on this machine, or None.
    replaced: the head that another file had reached, if its tables were discarded when the storage was opened.
    """

    head: Head
    digests: bytes = b""
    warnings: tuple[str, ...] = ()
    error: str | None = None
    replaced: Head | None = None


class Found(Message, frozen=True):
    """The result of a read, as the JSON that the API returns."""

    json: bytes


class Failure(Message, frozen=True):
    """A job has no result."""

    kind: Literal["unknown", "invalid", "refused", "failed"]
    text: str


class WorkerEndedError(PychainError):
    """The worker's process ended before it answered. The blocks of an unanswered job may or may not be stored.

    blockhash: the block that it was executing, or None.
    is_timeout: True if it was stopped by a time limit, so that another try would end in the same way.
    """

    def __init__(self, message: str, blockhash: bytes | None = None, *, is_timeout: bool = False) -> None:
        super().__init__(message)
        self.blockhash = blockhash
        self.is_timeout = is_timeout


class WorkerHost(Protocol):
    """The place where the worker of one loaded file runs. Await each call before the next."""

    @property
    def description(self) -> Description: ...

    @property
    def is_open(self) -> bool:
        """True from `open` until the worker ends."""
        ...

    async def open(self, on_end: Callable[[], None], /) -> Moved:
        """Start the worker on its stored tables. `on_end` is called if it ends by itself. Raises WorkerEndedError."""
        ...

    async def move(self, job: Connect | Rewind, /) -> Moved:
        """Connect or undo blocks. Raises WorkerEndedError."""
        ...

    async def read(self, jobs: list[Read], /) -> list[Found | Failure]:
        """Execute the first read, and the next ones for as long as they are quick. Raises WorkerEndedError."""
        ...

    def close(self) -> None:
        """End the worker, even in the middle of a job."""
        ...
