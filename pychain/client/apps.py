"""The client of one application: sending calls, and reading receipts, views and tables.

`AsyncAppClient` has the logic. `AppClient` runs the same coroutines without an event loop, for `BlockingClient` and for
the nodes of the test kit.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Literal, TypeVar

import msgspec

from pychain.apps.calls import encode_call
from pychain.apps.errors import BadCallError
from pychain.apps.values import MismatchError, dump_untyped
from pychain.chain.signing import Signer
from pychain.client.errors import INVALID_PARAMETER, NOT_FOUND, NOT_READY, CallError, ClientError, RefusedError
from pychain.client.payments import Order, Payer, too_late
from pychain.client.transport import run_without_loop
from pychain.client.waiting import WAIT_S, BlockingScheduler, Caller, Deadline, Scheduler

T = TypeVar("T")

PAGE_ROWS = 1_000
"""The most rows that a node returns in one call."""


class Receipt(msgspec.Struct, frozen=True, kw_only=True):
    """What became of a call, or of a payment that the application's hook has processed.

    status: `skipped` occurs only in a dry run, if the sender has too many pending transfers.
    reason: why the call was refused or has failed.
    result: the action's return value, as decoded JSON.
    action, arguments: None for a payment and for a malformed call.
    height, blockhash: None while the call is pending.
    """

    txid: str | None = None
    status: Literal["pending", "done", "refused", "failed", "skipped"]
    reason: str | None = None
    result: Any = None
    action: str | None = None
    arguments: dict[str, Any] | None = None
    sender: str
    height: int | None = None
    blockhash: str | None = None
    confirmations: int = 0


class _Viewed(msgspec.Struct):
    result: Any


class _Row(msgspec.Struct):
    key: Any
    value: Any


class _Page(msgspec.Struct):
    rows: list[_Row]
    next: str | None
    digest: str


class AsyncAppClient:
    """The client of one application, for asyncio programs. Get it with `Client.app`.

    Its coroutines have the arguments, results and errors that `AppClient` describes.
    """

    def __init__(self, node: Caller, scheduler: Scheduler, payer: Payer, name: str, dry_run: bool) -> None:
        self._node, self._scheduler, self._payer, self._dry_run = node, scheduler, payer, dry_run
        self.name = name
        self._is_known = False
        """Whether the node has confirmed that it runs the application."""

    async def send(self, signer: Signer, action: str, /, **arguments: object) -> str:
        """Send a call after a dry run, and return its txid."""
        memo = self._encode(action, arguments)
        sender = await self._payer.address(signer)
        if self._dry_run:
            params = self.name, sender, action, dump_untyped(arguments)
            raise_if_unsuccessful(await self._node.call("testappcall", *params, result=Receipt))
        [txid] = await self._payer.pay(signer, [Order(sender, 0, memo)], WAIT_S)
        return txid

    async def send_many(
        self, signer: Signer, calls: Sequence[tuple[str, Mapping[str, object]]], *, timeout_s: float = WAIT_S
    ) -> list[str]:
        """Send calls in order, in batches and without dry runs, and return their txids."""
        address = await self._payer.address(signer)
        orders = [Order(address, 0, self._encode(action, arguments)) for action, arguments in calls]
        return await self._payer.pay(signer, orders, timeout_s)

    async def wait(self, txid: str, *, confirmations: int = 1, timeout_s: float = WAIT_S) -> Receipt:
        """Wait until a call has this many confirmations, and return its receipt."""
        deadline = Deadline(self._node, self._scheduler, timeout_s)
        while True:
            try:
                receipt = await self._find_receipt(deadline, txid)
            except RefusedError as error:
                # The application may be rebuilding its tables, for example after a restart.
                if error.code == NOT_READY and await deadline.pause():
                    continue
                raise
            if receipt is not None and receipt.confirmations >= confirmations:
                return raise_if_unsuccessful(receipt)
            if not await deadline.pause():
                raise too_late(txid, None if receipt is None else receipt.confirmations, confirmations, deadline)

    async def receipt(self, txid: str) -> Receipt | None:
        """Returns the receipt of a call, or None if the node knows no such call."""
        return await self._find_receipt(self._node, txid)

    async def view(self, name: str, /, **arguments: object) -> Any:
        """Returns the result of a view, as decoded JSON."""
        try:
            data = dump_untyped(arguments)
        except MismatchError as error:
            raise RefusedError(INVALID_PARAMETER, error.explain("an argument")) from None
        return (await self._node.call("viewapp", self.name, name, data, result=_Viewed)).result

    async def rows(self, table: str) -> list[tuple[Any, Any]]:
        """Returns all keys and values of a table in key order, as decoded JSON."""
        deadline = Deadline(self._node, self._scheduler, WAIT_S)
        while (rows := await self._read_table(table)) is None:
            if not await deadline.pause():
                advice = "read a part of it with a view, or page through it with `getapprows`"
                raise ClientError(f"the table '{table}' kept changing while it was read; {advice}")
        return rows

    async def _read_table(self, table: str) -> list[tuple[Any, Any]] | None:
        """Read all pages of a table. Returns None if the application's state has changed between two of them."""
        page = first = await self._node.call("getapprows", self.name, table, None, PAGE_ROWS, result=_Page)
        rows = list(page.rows)
        while page.next is not None:
            page = await self._node.call("getapprows", self.name, table, page.next, PAGE_ROWS, result=_Page)
            if page.digest != first.digest:
                return None
            rows += page.rows
        return [(row.key, row.value) for row in rows]

    async def _find_receipt(self, node: Caller, txid: str) -> Receipt | None:
        try:
            return await node.call("getappreceipt", self.name, txid, result=Receipt)
        except RefusedError as error:
            if error.code != NOT_FOUND:
                raise
        # An unknown application has the same error code, and must not look like a call that has not arrived yet.
        if not self._is_known:
            await node.call("getapp", self.name, result=object)
            self._is_known = True
        return None

    def _encode(self, action: str, arguments: Mapping[str, object]) -> bytes:
        """Returns the memo of a call. Raises CallError if no memo can hold the call."""
        try:
            return encode_call(self.name, action, arguments)
        except BadCallError as error:
            raise CallError("refused", str(error)) from None


class AppClient:
    """The client of one application. Get it with `BlockingClient.app`, or in a test with `node.app`.

    Threads may share it. All methods raise RefusedError with the code -10 if the application is stalled or far behind
    the chain, and with -5 if the node does not run it.
    """

    def __init__(self, app: AsyncAppClient) -> None:
        self._app = app
        self.name = app.name

    def send(self, signer: Signer, action: str, /, **arguments: object) -> str:
        """Send a call, and return its txid without waiting for a block.

        The node first executes the call in a dry run, unless this client was made with `dry_run=False`. Raises
        CallError if the call is refused or fails there, or if it has more than 512 bytes. Nothing is sent then. The
        other errors are those of `Client.pay`.
        """
        return run_without_loop(self._app.send(signer, action, **arguments))

    def send_many(
        self, signer: Signer, calls: Sequence[tuple[str, Mapping[str, object]]], *, timeout_s: float = WAIT_S
    ) -> list[str]:
        """Send calls in order, in batches and without dry runs, and return their txids.

        calls: the action and the arguments of each call.
        timeout_s: how long to wait for room in the mempool, or for the node, without any progress.

        Raises CallError before anything is sent if a call has more than 512 bytes. Any other ClientError has the
        attribute `txids`, with the calls that were sent before it.
        """
        return run_without_loop(self._app.send_many(signer, calls, timeout_s=timeout_s))

    def wait(self, txid: str, *, confirmations: int = 1, timeout_s: float = WAIT_S) -> Receipt:
        """Wait until a call has this many confirmations, and return its receipt.

        Raises CallError if the call was refused or has failed, and ClientError when the time is over.
        """
        return run_without_loop(self._app.wait(txid, confirmations=confirmations, timeout_s=timeout_s))

    def receipt(self, txid: str) -> Receipt | None:
        """Returns the receipt of a call, whatever its status is, or None if the node knows no such call."""
        return run_without_loop(self._app.receipt(txid))

    def view(self, name: str, /, **arguments: object) -> Any:
        """Returns the result of a view, as decoded JSON.

        Raises RefusedError with the code -5 for an unknown view, -8 for wrong arguments, -26 if a `require` fails, and
        -1 for any other exception in the view.
        """
        return run_without_loop(self._app.view(name, **arguments))

    def rows(self, table: str) -> list[tuple[Any, Any]]:
        """Returns all keys and values of a table in key order, as decoded JSON. They belong to one state."""
        return run_without_loop(self._app.rows(table))


def app_over(
    call: Callable[..., Any],
    now_s: Callable[[], float],
    sleep: Callable[[float], object],
    name: str,
    *,
    dry_run: bool = True,
) -> AppClient:
    """Returns the client of an application on a node that is not reached through a `Client`, such as a simulated one.

    call: takes a method, its parameters and `timeout_s`. It returns decoded JSON, or raises RefusedError.
    now_s, sleep: the clock of the node's world, and a function that lets that world run for some seconds.
    """
    node, scheduler = _PlainCaller(call), BlockingScheduler(now_s, sleep)
    return AppClient(AsyncAppClient(node, scheduler, Payer(node, scheduler), name, dry_run))


class _PlainCaller:
    """A `Caller` on top of a blocking function that returns decoded JSON."""

    def __init__(self, call: Callable[..., Any]) -> None:
        self._call = call

    async def call(self, method: str, *params: Any, result: type[T], timeout_s: float | None = WAIT_S) -> T:
        return msgspec.convert(self._call(method, *params, timeout_s=timeout_s), result)


def raise_if_unsuccessful(receipt: Receipt) -> Receipt:
    """Returns the receipt, or raises CallError if its call was refused or has failed."""
    if receipt.status in ("refused", "failed"):
        raise CallError(receipt.status, receipt.reason or "", receipt)
    return receipt
