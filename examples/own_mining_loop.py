"""Write your own mining loop: get a block template, search for a nonce with the native kernels, and submit the block.

A block is serialised as in Bitcoin: the header, the number of transactions, the coinbase, and the other transactions.
To replace only the search for a nonce, give your function to `pychain miner --miner FILE.py:NAME`.

    height 1: nonce ..., searched by ...
    height 2: nonce ..., searched by ...
    height 3: nonce ..., searched by ...
    height 3 in the chain, 100 coins to spend
"""

import asyncio
from typing import Any

from pychain import native, open_node
from pychain.chain import Header, encode_address, new_block, new_header, packaged_spec, parse_hash_hex
from pychain.consensus import parse_transaction
from pychain.wallet import PrivateKey

BLOCKS = 3
NONCES = 2**32
KEY = PrivateKey(bytes(range(32)))
"""The key that receives the mining rewards."""
COIN = 100_000_000


def solve(template: dict[str, Any]) -> tuple[bytes, int]:
    """Search for a valid nonce for a block template. Returns the raw block and the nonce."""
    raws = [template["coinbasetxn"]["data"], *[each["data"] for each in template["transactions"]]]
    transactions = [parse_transaction(bytes.fromhex(raw)) for raw in raws]
    root = native.merkle_root(b"".join(transaction.txid for transaction in transactions))
    previous, bits = parse_hash_hex(template["previousblockhash"]), int(template["bits"], 16)

    def header(nonce: int) -> Header:
        return new_header(template["version"], previous, root, template["curtime"], bits, nonce)

    nonce, _ = native.search(header(0).raw, int(template["target"], 16), 0, NONCES)
    if nonce is None:
        raise SystemExit("no nonce meets the target; change the coinbase's extra nonce to get 2^32 more")
    return new_block(header(nonce), transactions).raw, nonce


async def main() -> None:
    address = encode_address(packaged_spec("dev").hrp, KEY.public_key)
    async with open_node() as node:
        for _ in range(BLOCKS):
            template = await node.client.call("getblocktemplate", {"address": address})
            raw, nonce = solve(template)
            reason = await node.client.call("submitblock", raw.hex())
            if reason is not None:
                raise SystemExit(f"the node rejected the block: {reason}")
            print(f"height {template['height']}: nonce {nonce}, searched by {native.kernel.split(',')[0]}")
        height = await node.client.call("getblockcount", result=int)
        balance = (await node.client.account(address)).balance  # the newest reward is not mature yet
        print(f"height {height} in the chain, {balance // COIN} coins to spend")


if __name__ == "__main__":
    asyncio.run(main())
