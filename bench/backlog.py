"""A node with a backlog of transfers: what its own miner makes of it, and what readers cost while it catches up.

    python bench/backlog.py [--against PYTHON] [--only PART ...] [--reads READ ...] [--transfers N] [--rounds N]

PYTHON is the interpreter of another installation. The parts are:

    miner           the node mines by itself, at the lowest difficulty and without pacing
    sync            it downloads a chain that has mined its pending transfers, and then many empty blocks
    undo            it has mined the transfers, and downloads a much longer chain without them
    reorganisation  the same, but the other chain is only one block longer

While the node catches up, four programs repeat one read with pauses of 0.1 s. The node's CPU time counts until its
mempool matches the new chain.
"""

from __future__ import annotations

import argparse
import json
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from dataclasses import dataclass
from functools import partial
from http.client import HTTPConnection
from pathlib import Path
from threading import Event

import chains
from support.daemons import TIMEOUT_S, Daemon, cache_bytecode, encode_call, run_node, wait_until
from support.processes import exact_cpu_seconds
from support.rounds import Results, compare

from pychain.chain import encode_address
from pychain.chain.spec import parse_spec

PARTS = ("miner", "sync", "undo", "reorganisation")
PER_PAYER = 5_000
PER_REQUEST = 500
PER_BLOCK = 5_000
MINED_BLOCKS = 30
"""The miner is stopped after about this many blocks."""
READERS = 4
PAUSE_S = 0.1
PAYER = encode_address("bench", chains.Account(1).key)
SHOP_KEY = chains.Account(0).key
SHOP = encode_address("bench", SHOP_KEY)
READS = {
    "height": ("/", encode_call("getblockcount")),
    "payer": ("/", encode_call("getaccount", PAYER)),
    "shop": ("/", encode_call("getaccount", SHOP)),
    "count": ("/", encode_call("getmempoolinfo")),
    "txids": ("/", encode_call("getrawmempool")),
    "details": ("/", encode_call("getrawmempool", True)),
    "payer-history": ("/", encode_call("getaccounthistory", PAYER, 10, None, True)),
    "shop-history": ("/", encode_call("getaccounthistory", SHOP, 10, None, True)),
    "latest": ("/api/v1/transfers", None),
    "page": ("/api/v1/mempool", None),
    "search": ("/api/v1/search?q=0123456789ab", None),
}
"""The path and the body of each read."""


@dataclass
class Side:
    name: str
    python: str


class Backlog:
    """A network, and transfers that all pay one shop."""

    def __init__(self, directory: Path, count: int) -> None:
        payers = chains.accounts(-(-count // PER_PAYER))
        text = chains.network([(payer.key, chains.BALANCE) for payer in payers])
        self.network = directory / "network.toml"
        self.network.write_text(f"{text}max_pending_per_account = {PER_PAYER}\n")
        self.source_network = directory / "source.toml"
        """The same network for a node that accepts none of the transfers, so that all rounds find it unchanged."""
        self.source_network.write_text(f"{text}min_relay_fee = {1_000 * chains.FEE}\n")
        self._spec = parse_spec(text)
        self.raws = [payers[number % len(payers)].pay(self._spec.genesis_hash, SHOP_KEY) for number in range(count)]
        chain = chains.Chain(self._spec)
        self.blocks = [chain.extend(self.raws[start : start + PER_BLOCK]) for start in range(0, count, PER_BLOCK)]

    @contextmanager
    def run(self, datadir: Path, python: str) -> Iterator[Daemon]:
        with run_node(datadir, self.network, "--mine-interval=0", python=python) as node:
            yield node

    def submit_transfers(self, node: Daemon) -> None:
        for start in range(0, len(self.raws), PER_REQUEST):
            calls = [encode_call("sendrawtransaction", raw.hex()) for raw in self.raws[start : start + PER_REQUEST]]
            answers = json.loads(node.request("/", f"[{','.join(calls)}]".encode()))
            assert not any(answer.get("error") for answer in answers), answers

    def submit_blocks(self, node: Daemon) -> None:
        for block in self.blocks:
            assert node.call("submitblock", block.hex()) is None


def measure_miner(backlog: Backlog, side: Side, directory: Path) -> Results:
    with backlog.run(directory / "node", side.python) as node:
        backlog.submit_transfers(node)
        node.call("setmining", SHOP)
        node.call("waitforblockheight", MINED_BLOCKS)
        node.call("setmining", None)
        mined = empty = 0
        for height in range(1, MINED_BLOCKS + 1):
            count = len(node.call("getblock", node.call("getblockhash", height), 1)["tx"]) - 1
            mined += count
            if count == 0 and mined < len(backlog.raws):
                empty += 1
    return {f"transfers in {MINED_BLOCKS} blocks": mined, "empty blocks while transfers waited": empty}


def repeat_read(node: Daemon, read: str, stop: Event) -> float:
    """Repeat a read until `stop` is set. Returns the seconds of the slowest one."""
    path, body = READS[read]
    headers = {"Authorization": node.login, "Content-Type": "application/json"}
    slowest_s = 0.0
    with closing(HTTPConnection("127.0.0.1", node.api, timeout=TIMEOUT_S)) as connection:
        while not stop.wait(PAUSE_S):
            began_s = time.monotonic()
            connection.request("GET" if body is None else "POST", path, body, headers)
            response = connection.getresponse()
            answer = response.read()
            assert response.status == 200 or (read, response.status) == ("search", 404), answer
            slowest_s = max(slowest_s, time.monotonic() - began_s)
    return slowest_s


def count_mempool(node: Daemon) -> float:
    """Returns the size of the mempool itself. `getmempoolinfo` also counts transfers that have yet to return to it."""
    lines = node.request("/metrics").splitlines()
    return next(float(line.split()[1]) for line in lines if line.startswith(b"pychain_mempool_transfers "))


def measure_readers(backlog: Backlog, source: Daemon, part: str, read: str, side: Side, directory: Path) -> Results:
    with backlog.run(directory / "node", side.python) as node, ThreadPoolExecutor(READERS) as threads:
        backlog.submit_transfers(node)
        if part != "sync":
            backlog.submit_blocks(node)
        node.call("getmempoolinfo")  # this waits until the mempool matches the chain
        expected = 0 if part == "sync" else len(backlog.raws)
        stop = Event()
        before_s = exact_cpu_seconds(node.process.pid)
        readers = [threads.submit(repeat_read, node, read, stop) for _ in range(READERS)]
        try:
            node.call("addnode", f"127.0.0.1:{source.p2p}", "add")
            node.call("waitforblockheight", source.call("getblockcount"))
            wait_until(lambda: count_mempool(node) == expected, "the mempool has not settled", TIMEOUT_S, PAUSE_S)
            cpu_s = exact_cpu_seconds(node.process.pid) - before_s
        finally:
            stop.set()
        slowest_s = max([reader.result() for reader in readers])
    return {f"{read}: CPU time, s": cpu_s, f"{read}: slowest read, s": slowest_s}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--against", metavar="PYTHON")
    parser.add_argument("--only", nargs="+", choices=PARTS, default=PARTS)
    parser.add_argument("--reads", nargs="+", choices=READS, default=("payer", "count", "txids"))
    parser.add_argument("--transfers", type=int, default=20_000)
    parser.add_argument("--blocks", type=int, default=8_000, help="the empty blocks of a long chain")
    parser.add_argument("--rounds", type=int, default=3)
    arguments = parser.parse_args()
    programs = ({"earlier": arguments.against} if arguments.against else {}) | {"pychain": sys.executable}
    sides = [Side(name, python) for name, python in programs.items()]
    with tempfile.TemporaryDirectory() as temporary:
        cache_bytecode(Path(temporary, "bytecode"))
        backlog = Backlog(Path(temporary), arguments.transfers)
        for part in arguments.only:
            print(f"# {part}", flush=True)
            if part == "miner":
                compare(sides, partial(measure_miner, backlog), arguments.rounds)
                continue
            with run_node(Path(temporary, part), backlog.source_network, "--mine-interval=0") as source:
                if part == "sync":
                    backlog.submit_blocks(source)
                count = len(backlog.blocks) + 1 if part == "reorganisation" else arguments.blocks
                source.call("generatetoaddress", count, SHOP)
                for read in arguments.reads:
                    compare(sides, partial(measure_readers, backlog, source, part, read), arguments.rounds)


if __name__ == "__main__":
    main()
