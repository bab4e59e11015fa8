"""Finds the calls of a spreadsheet's rows in a node's mempool and receipts."""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping, Sequence

import msgspec

from pychain.apps.calls import encode_call
from pychain.cli.app.receipts import read_receipt_pages
from pychain.cli.app.sheets import Row
from pychain.cli.output import progress, warn
from pychain.client import CallError, Client, ClientError, Receipt, UnreachableError
from pychain.client.confirmations import fetch_status

_WAITING_PAGE_RECEIPTS = 200
"""While an import waits, only the receipts of the last block or two are new."""


class Unsuccessful(msgspec.Struct):
    """A row whose call is not done. `status` is that of its receipt, or without one, that of its transfer."""

    line: int
    txid: str
    status: str
    reason: str | None


async def find_earlier_calls(
    node: Client, app: str, sender: str, rows: Sequence[Row]
) -> tuple[list[Row], dict[str, int]]:
    """Matches rows with the account's calls that are done or pending. Each call covers one row.

    Returns the rows without a call, and the line of each row whose call is pending, by txid in the order of sending.
    """
    while True:
        tip = await node.call("getbestblockhash")
        done, pending = await _fetch_calls(node, app, sender, {row.memo for row in rows})
        # A reorganisation meanwhile could have moved a call from the part not read yet to the part that was read.
        if (await node.header(tip)).confirmations > 0:
            break
    calls: dict[bytes, deque[str]] = {}
    for txid, memo in (done | pending).items():
        calls.setdefault(memo, deque()).append(txid)
    new, lines = [], {}
    for row in rows:
        if calls.get(row.memo):
            lines[calls[row.memo].popleft()] = row.line
        else:
            new.append(row)
    return new, {txid: lines[txid] for txid in pending if txid in lines}


async def _fetch_calls(
    node: Client, app: str, sender: str, memos: set[bytes]
) -> tuple[dict[str, bytes], dict[str, bytes]]:
    """Returns the memos of the account's done calls and of its pending calls by txid, as far as they are in `memos`."""
    # The pending calls are read first, so that a call which is mined meanwhile is seen at least once.
    transfers = [each for each in await node.account_pending(sender) if each.recipient == sender and not each.amount]
    pending = {each.txid: memo for each in transfers if (memo := bytes.fromhex(each.memo)) in memos}
    done = {}
    async for page in read_receipt_pages(node, app):
        for receipt in page:
            pending.pop(receipt["txid"], None)
            is_own_call = receipt["sender"] == sender and receipt["action"] and receipt["status"] == "done"
            if is_own_call and (memo := encode_call(app, receipt["action"], receipt["arguments"])) in memos:
                done[receipt["txid"]] = memo
    return done, pending


async def wait_for_rows(node: Client, app: str, lines: Mapping[str, int], timeout_s: float) -> list[Unsuccessful]:
    """Wait until calls are mined, and return those that are not done. `timeout_s` limits the time without progress.

    lines: the line of each call's row, by txid in the order of sending.
    """
    waiting, found = dict(lines), []
    with progress("Waiting for blocks", "calls") as show:
        while waiting:
            show(len(lines) - len(waiting), len(lines))
            try:
                height = await _wait_for_height(node, app, next(iter(waiting)), timeout_s)
            except UnreachableError:
                raise
            except ClientError as error:
                warn(f"{error}. If no node mines, start one with --mine" if type(error) is ClientError else str(error))
                break
            # Asking for each receipt by itself would take one request for each row.
            async for page in read_receipt_pages(node, app, _WAITING_PAGE_RECEIPTS):
                for receipt in page:
                    line = waiting.pop(receipt["txid"], None)
                    if line is not None and receipt["status"] != "done":
                        found.append(Unsuccessful(line, receipt["txid"], receipt["status"], receipt["reason"]))
                if not waiting or not page or page[-1]["height"] < height:
                    break
    for txid, line in waiting.items():
        status = await fetch_status(node, txid)
        found.append(Unsuccessful(line, txid, status.status, f"the call has no receipt, and {status.describe()}"))
    return sorted(found, key=lambda row: row.line)


async def _wait_for_height(node: Client, app: str, txid: str, timeout_s: float) -> int:
    """Wait until a call is mined, whatever its status is, and return the height of its block."""
    try:
        receipt: Receipt | None = await node.app(app).wait(txid, timeout_s=timeout_s)
    except CallError as error:
        receipt = error.receipt
    assert receipt is not None
    assert receipt.height is not None
    return receipt.height
