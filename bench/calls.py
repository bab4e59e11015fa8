"""Measures a node's CPU time for each read that Bitcoin Core also has, alone and in batches.

    python bench/calls.py [BITCOIND] [--against PYTHON]... [--only TEXT...] [--rounds N] [--keep DIRECTORY]

All nodes run at once, and take turns in each round of each read. Each has blocks of 2,000 transfers, empty blocks after
them, 2,000 pending transfers and one peer. A call asks for another block or transfer than the call before it. Without
BITCOIND, it unpacks Bitcoin Knots from Debian. --against adds the pychain of another interpreter. --only selects the
reads whose names contain a text. --keep keeps the chains for the next run; Core's expires after a day.
"""

import argparse
import json
import shutil
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from itertools import cycle, islice
from pathlib import Path
from random import Random
from statistics import median
from typing import Any, NamedTuple

import chains
from support import regtest
from support.chain_sides import Core, Pychain
from support.daemons import TIMEOUT_S, Daemon, cache_bytecode, encode_call, wait_until
from support.knots import unpack_knots
from support.processes import process_clock_seconds

from pychain.chain.address import encode_address

SHAPE = chains.Shape(accounts=4_000, transfers=36_000)
FULL_BLOCKS = (SHAPE.accounts + SHAPE.transfers) // SHAPE.per_block
EMPTY_BLOCKS = 1_000
PENDING = 2_000
BATCH = 100
ROUND_S = 0.02
"""The CPU time after which a node's turn ends."""
MAX_BATCH_BYTES = 30_000_000
"""A read whose batch would have a larger answer is only measured alone."""
REGTEST_ADDRESS = "bcrt1qw508d6qejxtdg4y5r3zarvary0c5xw7kygt080"


class PychainSide(Pychain):
    address = encode_address("bench", chains.Account(0).key)

    def write_chain(self) -> list[bytes]:
        spec, payers = chains.write(self.directory, SHAPE), chains.accounts(SHAPE.accounts)
        for payer in payers:
            payer.sequence = SHAPE.transfers // SHAPE.accounts
        return list(chains.transfers(spec.genesis_hash, payers, 1))

    def import_chain(self, datadir: Path) -> None:
        super().import_chain(datadir)
        with self.run_node(datadir) as node:
            node.call("generatetoaddress", EMPTY_BLOCKS, self.address)

    def find_recipient(self, decoded: Any) -> str:
        return decoded["recipient"]


class CoreSide(PychainSide, Core):
    address = REGTEST_ADDRESS

    def write_chain(self) -> list[bytes]:
        return regtest.write(self.directory, SHAPE, 1)

    def command(self, datadir: Path) -> list[str]:
        return [*super().command(datadir), "-txindex"]

    def find_recipient(self, decoded: Any) -> str:
        return decoded["vout"][0]["scriptPubKey"]["address"]


@contextmanager
def run_with_peer(side: PychainSide, directory: Path) -> Iterator[Daemon]:
    """Run a node that has the side's chain, pending transfers and a peer."""
    own, other = directory / f"{side.name}-node", directory / f"{side.name}-peer"
    for datadir in (own, other):
        shutil.copytree(side.source, datadir)
    with side.run_node(own) as node, side.run_node(other) as peer:
        wait_until(lambda: node.call("getindexinfo")["txindex"]["synced"], "there is no index", TIMEOUT_S)
        for raw in (side.directory / "send.txt").read_text().split()[:PENDING]:
            node.call("sendrawtransaction", raw)
            peer.call("sendrawtransaction", raw)
        node.call("addnode", f"127.0.0.1:{peer.p2p}", "onetry")
        wait_until(lambda: any(each.get("version") for each in node.call("getpeerinfo")), "no peer", TIMEOUT_S)
        yield node


def list_reads(side: PychainSide, node: Daemon) -> dict[str, list[str]]:
    """Returns the encoded calls of each read, by a name that begins with its method."""
    tip = node.call("getblockcount")
    heights = range(tip - EMPTY_BLOCKS - FULL_BLOCKS + 1, tip + 1)
    hashes = [node.call("getblockhash", height) for height in heights]
    full, empty = hashes[:FULL_BLOCKS], hashes[FULL_BLOCKS:]
    places = [(txid, each) for each in full for txid in node.call("getblock", each)["tx"][1::20]]
    Random(0).shuffle(places)
    mined, pending = [txid for txid, _ in places], node.call("getrawmempool")
    transfers = (side.directory / "send.txt").read_text().split()
    sent, unsent = transfers[:PENDING], transfers[PENDING:]

    def each_with(values: Sequence[object], *others: object) -> list[tuple[object, ...]]:
        return [(value, *others) for value in values]

    parameters: dict[str, Sequence[tuple[object, ...]]] = {
        "getblockheader, full block": each_with(full),
        "getblockheader, empty block": each_with(empty),
        "getblockheader, in hex": each_with(empty, False),
        "getblock, empty block": each_with(empty),
        "getblock, empty block in hex": each_with(empty, 0),
        "getblock, empty block decoded": each_with(empty, 2),
        "getblock, full block": each_with(full),
        "getblock, full block in hex": each_with(full, 0),
        "getblockstats, empty block": each_with(empty),
        "getblockstats, full block": each_with(full),
        "getrawtransaction, mined": each_with(mined),
        "getrawtransaction, mined, verbose": each_with(mined, True),
        "getrawtransaction, in a named block": [(txid, False, each) for txid, each in places],
        "getrawtransaction, pending": each_with(pending),
        "getrawtransaction, pending, verbose": each_with(pending, True),
        "decoderawtransaction": each_with(sent),
        "getblockhash": each_with(heights),
        "getmempoolentry": each_with(pending),
        "getmempoolancestors": each_with(pending),
        "getmempooldescendants": each_with(pending),
        "testmempoolaccept": [([raw],) for raw in unsent],
        "estimatesmartfee": each_with(range(2, 7)),
        "validateaddress": each_with([side.find_recipient(node.call("decoderawtransaction", raw)) for raw in sent]),
    }
    # Knots 29.4 lacks `getdifficulty`.
    plain = """getblockchaininfo getblockcount getbestblockhash getchaintips getchaintxstats
    getmempoolinfo getrawmempool getmininginfo getnetworkhashps getnetworkinfo getpeerinfo getconnectioncount
    getnettotals getaddednodeinfo getnodeaddresses listbanned getindexinfo getrpcinfo uptime"""
    parameters |= {method: [()] for method in plain.split()}
    return {name: [encode_call(name.partition(",")[0], *each) for each in lists] for name, lists in parameters.items()}


class Served(NamedTuple):
    """A running node, and the calls of each read."""

    node: Daemon
    reads: dict[str, list[str]]


def encode_requests(served: Served, name: str, size: int) -> Iterator[bytes] | None:
    """Returns endless requests with `size` calls of a read, or None if their answers are too large."""
    calls = served.reads[name]
    answer = served.node.request("/", calls[0].encode())
    if json.loads(answer).get("error"):
        raise SystemExit(f"{name}: {answer.decode()}")
    if size == 1:
        return cycle([call.encode() for call in calls])
    if size * len(answer) > MAX_BATCH_BYTES:
        return None
    endless = cycle(calls)
    return cycle([f"[{','.join(islice(endless, size))}]".encode() for _ in range(1 + len(calls) // size)])


def cpu_us(node: Daemon, requests: Iterator[bytes]) -> float:
    """Returns the microseconds of CPU time that a node needs for one of these requests."""
    node.request("/", next(requests))  # another process has had the CPU's caches
    before, sent, count = process_clock_seconds(node.process.pid), 0, 1
    while (used := process_clock_seconds(node.process.pid) - before) < ROUND_S:
        for body in islice(requests, count):
            node.request("/", body)
        sent += count
        count = 1 + sent // 4
    return 1e6 * used / sent


def measure(nodes: Sequence[Served], name: str, size: int, rounds: int) -> list[str]:
    """Returns the table's cells for one call among `size`: each node's time, and the first node's ratios to them."""
    requests = [found for each in nodes if (found := encode_requests(each, name, size)) is not None]
    if len(requests) < len(nodes):
        return [""] * (2 * len(nodes) - 1)
    times: list[list[float]] = [[] for _ in nodes]
    for served, bodies in zip(nodes, requests, strict=True):
        cpu_us(served.node, bodies)  # one-time work is not measured
    for number in range(rounds):
        for served, bodies, own in list(zip(nodes, requests, times, strict=True))[:: -1 if number % 2 else 1]:
            own.append(cpu_us(served.node, bodies) / size)
    ours, *others = medians = [round(median(each), 1) for each in times]
    return [f"{value:,.1f}" for value in medians] + [f"{ours / theirs:.2f}" for theirs in others]


def print_table(sides: Sequence[PychainSide], nodes: Sequence[Served], only: Sequence[str], rounds: int) -> None:
    first, *others = [side.name for side in sides] + [f"ratio to {side.name}" for side in sides[1:]]
    titles = ["µs for a call", f"alone: {first}", *others, f"in a batch of {BATCH}: {first}", *others]
    print(f"| {' | '.join(titles)} |\n{'|---' * len(titles)}|")
    for name in nodes[0].reads:
        if any(text in name for text in only):
            method, comma, details = name.partition(",")
            cells = [*measure(nodes, name, 1, rounds), *measure(nodes, name, BATCH, rounds)]
            print(f"| `{method}`{comma}{details} | {' | '.join(cells)} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("bitcoind", nargs="?")
    parser.add_argument("--against", action="append", default=[], metavar="PYTHON")
    parser.add_argument("--only", nargs="+", default=[""], metavar="TEXT")
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--keep", type=Path)
    arguments = parser.parse_args()
    if arguments.rounds < 1:
        parser.error(f"--rounds must be at least 1, not {arguments.rounds}")
    with tempfile.TemporaryDirectory() as temporary, ExitStack() as running:
        directory = Path(arguments.keep or temporary).resolve()
        cache_bytecode(directory / "bytecode")
        sides = [
            PychainSide("pychain", sys.executable, directory),
            CoreSide("Knots", arguments.bitcoind or unpack_knots(), directory),
            *[PychainSide(f"against{number}", each, directory) for number, each in enumerate(arguments.against, 1)],
        ]
        nodes = []
        for side in sides:
            side.prepare()
            node = running.enter_context(run_with_peer(side, Path(temporary)))
            nodes.append(Served(node, list_reads(side, node)))
        print_table(sides, nodes, arguments.only, arguments.rounds)


if __name__ == "__main__":
    main()
