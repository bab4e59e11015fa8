"""Finds the calls of an application in a node's mempool."""

from collections.abc import AsyncIterator, Sequence
from typing import Any

from pychain.chain.hashes import hash_hex
from pychain.chain.transaction import decode_transfer
from pychain.client import Call, Client
from pychain.client.batches import BATCH_CALLS, BatchReader
from pychain.client.errors import NOT_FOUND, RefusedError
from pychain.extras.apps.calls import call_prefix, is_call


async def read_pending_calls(node: Client, app: str) -> AsyncIterator[list[str]]:
    """Yields the txids of the calls in the mempool in pages, newest first."""
    reader, prefix = BatchReader(node), call_prefix(app)
    txids = (await node.call("getrawmempool"))[::-1]
    for first in range(0, len(txids), BATCH_CALLS):
        # Selecting the calls here is far cheaper than asking the application's process about each transfer.
        page = txids[first : first + BATCH_CALLS]
        raws = await read_known(reader, [Call("getrawtransaction", [txid]) for txid in page])
        transfers = [decode_transfer(bytes.fromhex(raw)) for raw in raws]
        yield [hash_hex(each.txid) for each in transfers if is_call(each, prefix)]


async def read_known(reader: BatchReader, calls: Sequence[Call]) -> list[Any]:
    """Returns the results of calls about transfers, without those that the node has dropped meanwhile."""
    results = []
    for answer in await reader.read(calls):
        if not isinstance(answer, RefusedError):
            results.append(answer)
        elif answer.code != NOT_FOUND:
            raise answer
    return results
