"""Applications: the CPU time of a replay against a plain script, the rate of a view, and the cost of a receipt.

    python bench/apps.py [--votes N] [--rounds N] [--seconds S] [--only replay|view|receipt] [--against PYCHAIN]

The replay executes blocks of votes in an application's child process, as a node does. Its time is that of the child and
of the process that feeds it. The script decodes the same memos, and writes the same two rows for each vote to SQLite,
with the same settings and one transaction for each block. The view reads one row of a real node. It and `getblockcount`
are called alternately by `wrk` (Debian's package) over 16 connections.

Receipts are read one by one from a block of 10,000 calls. Their time is that of the node and its child. --against
names the `pychain` command in another virtual environment, whose node gets the same block.
"""

from __future__ import annotations

import argparse
import json
import os
import sqlite3
import statistics
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing
from hashlib import sha256
from pathlib import Path

import uvloop
from api import CALL, run_wrk, write_wrk_script
from support.daemons import run_node
from support.processes import exact_cpu_seconds

from pychain.apps.calls import encode_call
from pychain.apps.jobs import Connect, Found, RunView
from pychain.apps.version_lists import read_versions
from pychain.base.codec import compact_size
from pychain.chain.address import encode_address
from pychain.chain.block import decode_block
from pychain.chain.spec import packaged_spec
from pychain.chain.transaction import SIGNATURE_BYTES, Transfer, new_coinbase, new_transfer, transfer_body
from pychain.client import BlockingClient, endpoint_of
from pychain.daemon.apps.host import ChildHost
from pychain.devnet.keys import node_address
from pychain.wallet import dev_key

BALLOT = Path(__file__).parents[1] / "tests" / "apps" / "files" / "ballot.py"
DEV = packaged_spec("dev")
OPTIONS = ("soup", "rice", "salad")
CALLS_PER_BLOCK = 2_000
CALLS_PER_LARGE_BLOCK = 10_000
RECEIPTS_PER_ROUND = 500
OPEN_ARGUMENTS = {"poll": "lunch", "options": OPTIONS}


def unsigned_call(sender: bytes, action: str, **arguments: object) -> Transfer:
    """Returns a call without a valid signature, which an application never sees."""
    memo = encode_call("ballot", action, arguments)
    return new_transfer(
        transfer_body(sender, sequence=0, recipient=sender, amount=0, fee=0, memo=memo), bytes(SIGNATURE_BYTES)
    )


def split_into_blocks(calls: list[Transfer]) -> list[list[Transfer]]:
    return [calls[start : start + CALLS_PER_BLOCK] for start in range(0, len(calls), CALLS_PER_BLOCK)]


def raw_blocks(contents: list[list[Transfer]]) -> Iterator[bytes]:
    """Yields a chain of blocks with these calls. Their headers have only a version and the previous block's hash."""
    previous = DEV.genesis_hash
    for height, calls in enumerate(contents, 1):
        transactions = [new_coinbase(height, bytes(32), 0, b""), *calls]
        header = b"\1\0\0\0" + previous + bytes(44)
        raw = header + compact_size(len(transactions)) + b"".join(each.raw for each in transactions)
        previous = decode_block(raw).hash
        yield raw


def cpu_seconds_with_children(pid: int) -> float:
    children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    return sum(exact_cpu_seconds(each) for each in (pid, *map(int, children)))


async def replay(directory: Path, admissions: list[bytes], votes: list[bytes]) -> tuple[float, dict[str, int]]:
    """Returns the CPU seconds of executing the blocks of votes, and the poll's result."""
    host = ChildHost(read_versions(BALLOT), DEV.hrp, DEV.genesis_hash, directory)
    with closing(host):
        await host.load()
        await host.open(lambda: None)
        await host.move(Connect(admissions))
        began_s = cpu_seconds_with_children(os.getpid())
        for block in votes:
            await host.move(Connect([block]))
        used_s = cpu_seconds_with_children(os.getpid()) - began_s
        (found,) = await host.read([RunView("result", b'{"poll":"lunch"}')])
    assert isinstance(found, Found)
    return used_s, json.loads(found.json)["result"]


def run_script(directory: Path, votes: list[list[Transfer]]) -> tuple[float, dict[str, int]]:
    """Returns the CPU seconds in which a plain script stores the votes, and the poll's result."""
    blocks = [[(encode_address(DEV.hrp, each.sender), each.memo) for each in block] for block in votes]
    with closing(sqlite3.connect(directory / "script.sqlite")) as database:
        database.executescript("""
            PRAGMA locking_mode = EXCLUSIVE; PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL;
            PRAGMA cache_size = -32000;
            CREATE TABLE may_vote (poll, voter, value, PRIMARY KEY (poll, voter)) WITHOUT ROWID;
            CREATE TABLE counts (poll, option, count, PRIMARY KEY (poll, option)) WITHOUT ROWID;
        """)
        with database:
            admitted = [(sender,) for block in blocks for sender, _ in block]
            database.executemany("INSERT INTO may_vote VALUES ('lunch', ?, 1)", admitted)
        count = "INSERT INTO counts VALUES (?, ?, 1) ON CONFLICT DO UPDATE SET count = count + 1"
        began_s = time.process_time()
        for block in blocks:
            with database:
                for sender, memo in block:
                    vote = json.loads(memo.partition(b" ")[2])
                    database.execute("INSERT OR REPLACE INTO may_vote VALUES (?, ?, 0)", (vote["poll"], sender))
                    database.execute(count, (vote["poll"], vote["option"]))
        return time.process_time() - began_s, dict(database.execute("SELECT option, count FROM counts"))


def median_and_range(values: list[float], spec: str) -> str:
    return f"{statistics.median(values):{spec}} ({min(values):{spec}} to {max(values):{spec}})"


async def measure_replay(count: int, rounds: int) -> None:
    owner, voters = bytes(32), [sha256(b"%d" % number).digest() for number in range(count)]
    admit = [unsigned_call(owner, "admit", poll="lunch", voter=encode_address(DEV.hrp, each)) for each in voters]
    admissions = split_into_blocks([unsigned_call(owner, "open", **OPEN_ARGUMENTS), *admit])
    votes = split_into_blocks(
        [unsigned_call(each, "vote", poll="lunch", option=OPTIONS[each[0] % len(OPTIONS)]) for each in voters]
    )
    raws, measured = list(raw_blocks(admissions + votes)), []
    for _ in range(rounds):
        with tempfile.TemporaryDirectory() as directory:
            ours_s, result = await replay(Path(directory), raws[: len(admissions)], raws[len(admissions) :])
            script_s, expected = run_script(Path(directory), votes)
        assert result == expected
        measured.append((ours_s, script_s))
    print(f"CPU microseconds for each of {count:,} votes, median and range of {rounds} rounds:")
    print(f"  replay  {median_and_range([ours / count * 1e6 for ours, _ in measured], '.1f')}")
    print(f"  script  {median_and_range([theirs / count * 1e6 for _, theirs in measured], '.1f')}")
    print(f"  ratio   {median_and_range([ours / theirs for ours, theirs in measured], '.2f')}, the goal is at most 3")


def measure_view(rounds: int, seconds: float) -> None:
    view = {"jsonrpc": "2.0", "id": 1, "method": "viewapp", "params": ["ballot", "result", {"poll": "lunch"}]}
    with tempfile.TemporaryDirectory() as directory, run_node(Path(directory), "dev", f"--app={BALLOT}") as node:
        voter = node_address(DEV, 0)
        calls = {
            "open": OPEN_ARGUMENTS,
            "admit": {"poll": "lunch", "voter": voter},
            "vote": {"poll": "lunch", "option": "soup"},
        }
        for action, arguments in calls.items():
            node.call("dev_callapp", "ballot", action, arguments)
        node.call("generatetoaddress", 1, voter)
        assert node.call("viewapp", *view["params"])["result"] == {"soup": 1}

        def rate(body: str) -> float:
            script = write_wrk_script(Path(directory), node.login, body)
            return run_wrk(script, f"{node.url}/rpc", seconds, node.process.pid).rate

        measured = [(rate(json.dumps(view)), rate(CALL)) for _ in range(rounds)]
    print(f"requests per second, median and range of {rounds} rounds:")
    print(f"  view           {median_and_range([views for views, _ in measured], ',.0f')}")
    print(f"  getblockcount  {median_and_range([counts for _, counts in measured], ',.0f')}")
    ratios = [views / counts for views, counts in measured]
    print(f"  ratio          {median_and_range(ratios, '.3f')}, the goal is at least 0.1")


def measure_receipt(rounds: int, against: str | None) -> None:
    with tempfile.TemporaryDirectory() as directory, ExitStack() as stack:
        nodes = [stack.enter_context(run_node(Path(directory, "this"), "dev", f"--app={BALLOT}"))]
        if against is not None:
            python = str(Path(against).with_name("python"))
            options = (f"--app={BALLOT}", f"--connect=127.0.0.1:{nodes[0].p2p}")
            nodes.append(stack.enter_context(run_node(Path(directory, "other"), "dev", *options, python=python)))
        clients = [stack.enter_context(BlockingClient(endpoint_of(node.datadir))) for node in nodes]
        calls = [("open", {"poll": str(number), "options": OPTIONS}) for number in range(CALLS_PER_LARGE_BLOCK)]
        txids = clients[0].app("ballot").send_many(dev_key(0), calls)
        nodes[0].call("generatetoaddress", 1, node_address(DEV, 0))
        for node, client in zip(nodes, clients, strict=True):
            node.call("waitforblockheight", 1)
            assert client.app("ballot").wait(txids[-1]).height == 1
        times: list[list[float]] = [[] for _ in nodes]
        for _ in range(rounds):
            for node, measured in zip(nodes, times, strict=True):
                began_s = cpu_seconds_with_children(node.process.pid)
                for txid in txids[:: len(txids) // RECEIPTS_PER_ROUND]:
                    node.call("getappreceipt", "ballot", txid)
                measured.append((cpu_seconds_with_children(node.process.pid) - began_s) / RECEIPTS_PER_ROUND * 1e6)
    print(f"CPU microseconds for a receipt in a block of {len(txids):,} calls, median and range of {rounds} rounds:")
    print(f"  this   {median_and_range(times[0], ',.0f')}")
    if against is not None:
        print(f"  other  {median_and_range(times[1], ',.0f')}")
        print(f"  ratio  {median_and_range([ours / theirs for ours, theirs in zip(*times, strict=True)], '.2f')}")


def main() -> None:
    parser = argparse.ArgumentParser(description="The cost of an application's replay, views and receipts.")
    parser.add_argument("--votes", type=int, default=50_000)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=2)
    parser.add_argument("--only", choices=["replay", "view", "receipt"])
    parser.add_argument("--against", metavar="PYCHAIN", help="the command of another installation, for receipts")
    arguments = parser.parse_args()
    print(f"load {os.getloadavg()[0]:.1f} on {os.cpu_count()} cores")
    if arguments.only in (None, "replay"):
        uvloop.run(measure_replay(arguments.votes, arguments.rounds))
    if arguments.only in (None, "view"):
        measure_view(arguments.rounds, arguments.seconds)
    if arguments.only in (None, "receipt"):
        measure_receipt(arguments.rounds, arguments.against)


if __name__ == "__main__":
    main()
