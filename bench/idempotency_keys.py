"""What idempotency keys cost a node: its CPU time for a keyed payment, and its start and memory with many kept keys.

    python bench/idempotency_keys.py [--against PYTHON] [--keys N] [--rounds N]

PYTHON is the interpreter of another installation. Each node first makes and mines its keyed payments, which takes some
minutes for a million. Each round then starts a copy of its directory. The CPU times of payments include mining them and
stopping the node.
"""

import argparse
import shutil
import sys
import tempfile
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import chains
from support.daemons import Daemon, cache_bytecode, run_node
from support.processes import anonymous_bytes, process_clock_seconds
from support.rounds import Results, compare

from pychain.chain.address import encode_address
from pychain.chain.spec import parse_spec
from pychain.client import BlockingClient
from pychain.ledger.mempool.local import KEPT_BLOCKS
from pychain.wallet import PrivateKey

QUEUE = 10_000
"""The pending transfers that an account may have. A block is mined after this many."""
BATCH = 1_000
SINGLE_PAYMENTS = 1_000
LIST_PAYMENTS = 10_000
PAYER = PrivateKey(bytes(32))
SHOP = encode_address("bench", chains.Account(2).key)


@dataclass
class Side:
    name: str
    python: str
    home: Path


def fill(side: Side, network_file: Path, count: int) -> None:
    """Make and mine the keyed payments that the side's node keeps."""
    filler, genesis_hash = chains.Account(1), parse_spec(network_file.read_text()).genesis_hash
    with run_node(side.home, network_file, python=side.python) as node:
        for first in range(0, count, BATCH):
            keys = [f"order {number}" for number in range(first, min(first + BATCH, count))]
            raws = [filler.pay(genesis_hash, filler.key).hex() for _ in keys]
            assert node.call("sendnewtransactions", raws, 0, keys)["error"] is None
            if (first + BATCH) % QUEUE == 0:
                mine(node)
        mine(node)
        node.call("generatetoaddress", KEPT_BLOCKS, SHOP)  # so that neither node still tracks these payments


def mine(node: Daemon) -> None:
    while node.call("getmempoolinfo")["size"]:
        node.call("generatetoaddress", 1, SHOP)


def pay_singly(client: BlockingClient) -> int:
    for number in range(SINGLE_PAYMENTS):
        client.pay(PAYER, SHOP, 1, idempotency_key=f"single {number}")
    return SINGLE_PAYMENTS


def pay_list(client: BlockingClient) -> int:
    return len(client.pay_many(PAYER, [(SHOP, 1)] * LIST_PAYMENTS, idempotency_key="list"))


def measure(network_file: Path, side: Side, directory: Path) -> Results:
    datadir = shutil.copytree(side.home, directory / "node")
    start = partial(run_node, datadir, network_file, python=side.python)

    def cost_of(pay: Callable[[BlockingClient], int]) -> float:
        with start() as node, BlockingClient.connect(datadir=datadir) as client:
            before = process_clock_seconds(node.process.pid)
            count = pay(client)
            mine(node)
            return (node.stop() - before) / count * 1e6

    with start() as node:
        pid = node.process.pid
        results = {"start, CPU s": process_clock_seconds(pid), "memory after it, MiB": anonymous_bytes(pid) / 2**20}
    return results | {"a keyed `pay`, CPU µs": cost_of(pay_singly), "a row of a keyed list, CPU µs": cost_of(pay_list)}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--against", metavar="PYTHON")
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--rounds", type=int, default=5)
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        cache_bytecode(directory / "bytecode")
        network = chains.network([(key, chains.BALANCE) for key in (chains.Account(1).key, PAYER.public_key)])
        network_file = directory / "network.toml"
        network_file.write_text(network.replace("[node]\n", f"[node]\nmax_pending_per_account = {QUEUE}\n"))
        sides = [Side("pychain", sys.executable, directory / "pychain")]
        if arguments.against:
            sides.insert(0, Side("earlier", arguments.against, directory / "earlier"))
        for side in sides:
            fill(side, network_file, arguments.keys)
        compare(sides, partial(measure, network_file), arguments.rounds)


if __name__ == "__main__":
    main()
