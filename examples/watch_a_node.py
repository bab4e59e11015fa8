"""Subscribe to a node's events while it mines a block.

The node sends server-sent events at `GET /api/v1/events`, so a browser's EventSource or any HTTP client can read them.
This program reads them with urllib, and makes its calls with the typed client.

    listening
    mined ... at height 1
    event: tip
    data: {..."height":1,...}
    the node exited with code 0
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from urllib.request import urlopen

from dev_node import dev_node

from pychain.chain import encode_address, packaged_spec
from pychain.client import Client, Endpoint
from pychain.wallet import dev_key

TIMEOUT_S = 30.0


async def mine_one(endpoint: Endpoint) -> None:
    """Ask the node to mine a block. This works only on development networks."""
    address = encode_address(packaged_spec("dev").hrp, dev_key(0).public_key)
    async with Client(endpoint) as node:
        [block_hash] = await node.call("generatetoaddress", 1, address, result=list[str])
        print(f"mined {block_hash} at height {await node.call('getblockcount', result=int)}")


def read_until(lines: Iterable[bytes], prefix: str) -> str:
    """Returns the next line of the stream that starts with `prefix`."""
    for line in lines:
        text = line.decode().rstrip()
        if text.startswith(prefix):
            return text
    raise SystemExit("the node closed the connection")


def main() -> None:
    with (
        dev_node() as endpoint,
        urlopen(f"http://{endpoint.host_port}/api/v1/events?types=tip", timeout=TIMEOUT_S) as events,
    ):
        read_until(events, "retry")  # the subscription is active, so no later event is missed
        print("listening")
        asyncio.run(mine_one(endpoint))
        print(read_until(events, "event: tip"))
        print(read_until(events, "data:"))


if __name__ == "__main__":
    main()
