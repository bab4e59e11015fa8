"""The jobs that a follower gives to an application's worker, their results, and the host that carries them.

A daemon sends these objects to a child process, so they are all MessagePack structs. Hashes are raw bytes.
"""

import sys
from collections.abc import Callable, Sequence
from typing import Any, Literal, Protocol

from msgspec import Struct

from pychain.base.errors import PychainError
from pychain.extras.apps.storage import Head
from pychain.extras.apps.versions import Version


class Message(Struct, frozen=True, tag=True, array_like=True):
    """The base class of jobs and results."""


class EmptyBlocks(Struct, frozen=True, array_like=True):
    """Consecutive blocks without transfers. They change no row and no digest, so the worker only moves its head."""

    count: int
    last_hash: bytes


class Connect(Message, frozen=True):
    """Execute consecutive raw blocks that follow the head. Result: `Moved`."""

    blocks: Sequence[bytes | EmptyBlocks]


class Rewind(Message, frozen=True):
    """Undo all blocks above a height. Result: `Moved`, whose head is lower if the storage has none at that height."""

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


type Read = RunView | DryRun | GetRows | GetReceipt | ListReceipts
"""The jobs that change nothing. Their result is `Found` or `Failure`."""


class Description(Message, frozen=True):
    """An application, and what is known of its versions.

    genesis: the head before block 1.
    schemas: for each of the first versions that have loaded, its `tables`, `actions` and `views`.
    error: why the version after these does not load, or None.
    docstrings: for each version that has loaded, the docstring of its class.
    """

    name: str
    versions: tuple[Version, ...]
    genesis: Head
    schemas: tuple[dict[str, dict[str, Any]], ...] = ()
    error: str | None = None
    docstrings: tuple[str | None, ...] = ()

    @property
    def is_loading(self) -> bool:
        """True until the files of a published application have been loaded, or have failed to load."""
        return not self.schemas and self.error is None

    @property
    def last_height(self) -> int:
        """The last block that the loaded versions may execute."""
        return sys.maxsize if self.error is None else self.versions[len(self.schemas)].height - 1


class Discarded(Struct, frozen=True):
    """Tables that were discarded, and whose results have not been compared with those of the rebuild yet.

    heads: the last blocks that they had executed, newest first.
    has_new_files: False if Python or pychain has changed, while the versions that apply to these blocks have not.
    """

    heads: list[Head]
    has_new_files: bool


class Moved(Message, frozen=True):
    """The worker's head after it has opened its storage, or has connected or undone blocks.

    heads: the head after each item of a `Connect`. After opening, the last heads of the storage, oldest first.
    warnings: lines for the node's log.
    error: why the block after the head cannot be executed on this machine, or None.
    discarded: the tables that the opened storage replaces, until the rebuild has reached their height.
    """

    head: Head
    heads: Sequence[Head] = ()
    warnings: tuple[str, ...] = ()
    error: str | None = None
    discarded: Discarded | None = None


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


class PreviousList(Protocol):
    """The list that a node ran before its files changed. The node keeps it until its results are back."""

    @property
    def heads(self) -> Sequence[Head]:
        """The last blocks that it had executed, newest first."""
        ...

    @property
    def has_other_results(self) -> bool:
        """True if the last rebuild that passed those blocks gave another digest."""
        ...

    def locate(self) -> str | None:
        """Returns the absolute path of its directory. Returns None if that is deleted, or the node runs from it."""
        ...

    def settle(self, *, is_back: bool) -> None:
        """Records whether a rebuild has given its results, and deletes it if so."""
        ...


class WorkerHost(Protocol):
    """The place where the worker of one list of versions runs. Await each call before the next."""

    @property
    def description(self) -> Description: ...

    @property
    def is_published(self) -> bool:
        """True if the list comes from the network's manifest."""
        ...

    @property
    def previous(self) -> PreviousList | None:
        """The list that is kept for this application, as of the last `open`."""
        ...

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
