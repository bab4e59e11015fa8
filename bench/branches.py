"""Stale branches and deep reorganisations: a node's CPU time on a short and on a long chain.

    python bench/branches.py [--sizes N N] [--rounds N]

For each size, one node switches back and forth between two chains of N empty blocks that fork at genesis. Another node
has a chain of N blocks with a stale block at each height. Results are medians of the node's CPU time.
"""

from __future__ import annotations

import argparse
import os
import statistics
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from support.daemons import Daemon, run_node
from support.processes import exact_cpu_seconds

from pychain import native
from pychain.chain.block import Block
from pychain.chain.hashes import hash_hex
from pychain.chain.spec import packaged_spec
from pychain.consensus.subsidy import subsidy
from pychain.ledger.template import BlockTemplate
from pychain.wallet.keys import dev_key

NETWORK = "dev"
SPEC = packaged_spec(NETWORK)
QUICK_ROUNDS_FACTOR = 10
"""Work that takes only milliseconds is measured this many times as often."""
IDLE_S = 0.02
"""A node counts as idle when it has used under 1 % of a core for this long."""
OPTIONS = ("--mine-interval=0", "--log-level=error")


def switch_tip(node: Daemon, method: str, block: Block, tip: Block) -> None:
    """Call `method` with the hash of `block`, and wait until `tip` is the node's tip."""
    node.call(method, hash_hex(block.hash))
    node.call("waitforblock", hash_hex(tip.hash))


def settle_and_read_cpu_seconds(node: Daemon) -> float:
    """Wait until the node has finished its deferred work. Returns its CPU time so far."""
    before = -1.0
    while (now := exact_cpu_seconds(node.process.pid)) - before > IDLE_S / 100:
        before = now
        time.sleep(IDLE_S)
    return now


@contextmanager
def datadir_with(chain: Sequence[Block], inactive: Sequence[Block]) -> Iterator[Path]:
    """Yields the data directory of a node that has received `chain` and then the blocks `inactive`."""
    with tempfile.TemporaryDirectory() as temporary:
        directory = Path(temporary) / "node"
        with run_node(directory, NETWORK, *OPTIONS) as node:
            for block in (*chain[1:], *inactive):
                node.call("submitblock", block.raw.hex())
            assert node.call("getbestblockhash") == hash_hex(chain[-1].hash)
            assert node.call("getblock", hash_hex(inactive[0].hash)), "the node stores inactive blocks"
        yield directory


def mine_child(parent: Block, height: int, miner: int) -> Block:
    """Mine an empty block on `parent`. Different development keys for `miner` give different blocks."""
    template = BlockTemplate(
        height,
        parent.hash,
        SPEC.genesis_bits,
        max(parent.header.time, SPEC.start_time) + 1,
        min_time=0,
        max_time=0,
        coinbase_amount=subsidy(SPEC, height),
        fees=0,
        transfers=(),
    )
    coinbase = template.coinbase(dev_key(miner).public_key, bytes(32))
    nonce, _ = native.search(template.header_prefix(coinbase, template.time), template.target, 0, 2**32)
    assert nonce is not None
    return template.block(coinbase, template.time, nonce)


def mine_chain(length: int, miner: int) -> list[Block]:
    """Returns genesis and `length` empty blocks after it."""
    chain = [SPEC.genesis]
    for height in range(1, length + 1):
        chain.append(mine_child(chain[-1], height, miner))
    return chain


def measure(size: int, rounds: int) -> dict[str, float]:
    """Returns the median CPU milliseconds of each kind of work, on chains of `size` blocks."""
    chain, other_chain = mine_chain(size, miner=0), mine_chain(size, miner=1)
    costs: dict[str, list[float]] = {}

    def record(name: str, node: Daemon, work: Callable[[], object], count: int = 1) -> None:
        before = settle_and_read_cpu_seconds(node)
        work()
        costs.setdefault(name, []).append(1000 * (settle_and_read_cpu_seconds(node) - before) / count)

    with datadir_with(chain, other_chain[1:]) as directory:
        for _ in range(rounds):
            with run_node(directory, NETWORK, *OPTIONS) as node:  # a new node has no blocks in memory
                for where, tip in (("on disk", other_chain[-1]), ("in memory", chain[-1])):
                    record(
                        f"reorganisation, per block {where}",
                        node,
                        partial(switch_tip, node, "preciousblock", tip, tip),
                        size,
                    )
    stale = [mine_child(chain[height - 1], height, 2) for height in range(1, size + 1)]
    with datadir_with(chain, stale) as directory, run_node(directory, NETWORK, *OPTIONS) as node:
        for _ in range(QUICK_ROUNDS_FACTOR * rounds):
            for path in ("/api/v1/tree", "/api/v1/tree?forks=true"):
                record(path, node, partial(node.request, path))
        for _ in range(QUICK_ROUNDS_FACTOR * rounds):
            chain.append(mine_child(chain[-1], len(chain), 0))
            record("a new block", node, partial(node.call, "submitblock", chain[-1].raw.hex()))
        for _ in range(rounds):
            node.call("invalidateblock", hash_hex(chain[1].hash))
            reconnect = partial(switch_tip, node, "reconsiderblock", chain[1], chain[-1])
            record("connecting again, per block", node, reconnect, len(chain) - 1)
    return {name: statistics.median(each) for name, each in costs.items()}


def main() -> None:
    parser = argparse.ArgumentParser(description="CPU time with many stale branches, and of deep reorganisations.")
    parser.add_argument("--sizes", type=int, nargs=2, default=[1_000, 10_000], metavar="N")
    parser.add_argument("--rounds", type=int, default=3)
    arguments = parser.parse_args()
    print(f"load {os.getloadavg()[0]:.1f} on {os.cpu_count()} cores; ms of CPU time, medians")
    small, large = (measure(size, arguments.rounds) for size in arguments.sizes)
    print(f"{'':36}{arguments.sizes[0]:10,}{arguments.sizes[1]:10,}{'ratio':>8}")
    for name in small:
        print(f"{name:36}{small[name]:10.3f}{large[name]:10.3f}{large[name] / small[name]:8.2f}")


if __name__ == "__main__":
    main()
