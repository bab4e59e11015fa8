"""The client of one application: sending calls, and reading receipts, views and tables.

`AsyncAppClient` has the logic. `AppClient` runs the same coroutines without an event loop, for `BlockingClient` and for
the nodes of the test kit.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Literal

import msgspec

from pychain.apps.calls import encode_call
from pychain.apps.errors import BadCallError
from pychain.apps.values import MismatchError, dump_untyped
from pychain.chain.address import encode_address
from pychain.chain.signing import Signer
from pychain.client.answers import Call
from pychain.client.confirmations import wait_for_confirmations
from pychain.client.errors import INVALID_PARAMETER, NOT_FOUND, NOT_READY, CallError, ClientError, RefusedError
from pychain.client.orders import Order, Sender, check_key
from pychain.client.payments import DryRun, Habits, Payer
from pychain.client.transport import run_without_loop
from pychain.client.waiting import WAIT_S, Batcher, BlockingScheduler, Caller, Deadline, PlainCaller, Scheduler

PAGE_ROWS = 1_000
"""The most rows that a node returns in one call."""
_KEY_ARGUMENT = "idempotency_key"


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


class _Schema(msgspec.Struct):
    properties: dict[str, Any] = {}


class _Details(msgspec.Struct):
    actions: dict[str, _Schema]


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

    def __init__(self, node: Batcher, scheduler: Scheduler, payer: Payer, name: str, dry_run: bool) -> None:
        self._node, self._scheduler, self._payer, self._dry_run = node, scheduler, payer, dry_run
        self.name = name
        self._is_known = False
        """Whether the node has confirmed that it runs the application."""
        self._actions: dict[str, _Schema] = {}
        """The parameters of each action. They are fetched when a call has an idempotency key."""

    async def send(self, signer: Signer, action: str, /, **arguments: object) -> str:
        """Send a call after a dry run, and return its txid."""
        deadline, key = self._payer.start(WAIT_S), None
        if _KEY_ARGUMENT in arguments and not await self._has_key_parameter(deadline, action):
            given = arguments.pop(_KEY_ARGUMENT)
            key = None if given is None else check_key(given)
        try:
            memo = self._encode(action, arguments)
            address = encode_address((await self._payer.identity(deadline)).hrp, signer.public_key)
            test = Call("testappcall", [self.name, address, action, dump_untyped(arguments)])
            dry_run = DryRun(test, _check_dry_run) if self._dry_run else None
            [txid] = await self._payer.send(Sender.of(signer), [Order(address, 0, memo, key=key)], deadline, dry_run)
        except ClientError as error:
            error.idempotency_key = error.idempotency_key or key
            self._actions = {}  # a new version of the application may have other parameters
            raise
        return txid

    async def _has_key_parameter(self, node: Caller, action: str) -> bool:
        """Returns True if an action has its own parameter `idempotency_key`, which then belongs to the action."""
        actions = self._actions
        if action not in actions:
            actions = self._actions = (await node.call("getapp", self.name, result=_Details)).actions
        return action in actions and _KEY_ARGUMENT in actions[action].properties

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

        async def find() -> Receipt | None:
            while True:
                try:
                    return await self._find_receipt(deadline, txid)
                except RefusedError as error:
                    # The application may be rebuilding its tables, for example after a restart.
                    if error.code != NOT_READY or not await deadline.pause():
                        raise

        return raise_if_unsuccessful(await wait_for_confirmations(deadline, txid, confirmations, find))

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

        The argument `idempotency_key` works as in `Client.pay`, unless the action has a parameter of that name. The
        action gets it in that case.
        """
        return run_without_loop(self._app.send(signer, action, **arguments))

    def send_many(
        self, signer: Signer, calls: Sequence[tuple[str, Mapping[str, object]]], *, timeout_s: float = WAIT_S
    ) -> list[str]:
        """Send calls in order, in batches and without dry runs, and return their txids.

        calls: the action and the arguments of each call.
        timeout_s: how long to wait for room in the mempool, or for the node, without any progress.

        Raises CallError before anything is sent if a call has more than 512 bytes. Any other ClientError has the
        attribute `txids`, with the calls that were sent before it, and `uncertain_txids`, with the calls after those
        that the node may have.
        """
        return run_without_loop(self._app.send_many(signer, calls, timeout_s=timeout_s))

    def wait(self, txid: str, *, confirmations: int = 1, timeout_s: float = WAIT_S) -> Receipt:
        """Wait until a call has this many confirmations, and return its receipt.

        Raises CallError if the call was refused or has failed. The other errors are those of `Client.wait`.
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
    node, scheduler = PlainCaller(call), BlockingScheduler(now_s, sleep)
    payer = Payer(node, scheduler, Habits(trusts_node=True, keeps_fee=True))
    return AppClient(AsyncAppClient(node, scheduler, payer, name, dry_run))


def _check_dry_run(result: Any) -> None:
    raise_if_unsuccessful(msgspec.convert(result, Receipt))


def raise_if_unsuccessful(receipt: Receipt) -> Receipt:
    """Returns the receipt, or raises CallError if its call was refused or has failed."""
    if receipt.status in ("refused", "failed"):
        raise CallError(receipt.status, receipt.reason or "", receipt)
    return receipt
