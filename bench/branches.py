"""Stale branches and deep reorganisations: a node's CPU time with N and with ten times N of them.

    python bench/branches.py [--sizes N N] [--rounds N]

For each size, one node switches back and forth between two chains of N empty blocks that fork at genesis. Another node
has a chain of N blocks with a stale block beside each. Results are medians of the node's CPU time.
"""

from __future__ import annotations

import argparse
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from base64 import b64encode
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from processes import exact_cpu_seconds
from start import NETWORK, READY_TIMEOUT_S, blocks_of, mine, write_chain

from pychain.chain.block import Block
from pychain.chain.hashes import hash_hex
from pychain.chain.spec import packaged_spec
from pychain.consensus.subsidy import subsidy
from pychain.daemon.store import LmdbStore
from pychain.ledger.store import Batch, IndexRecord, Status
from pychain.ledger.template import BlockTemplate
from pychain.wallet.keys import dev_key

SPEC = packaged_spec(NETWORK)
QUICK_ROUNDS = 10
"""What takes only milliseconds is measured this many times as often."""
REST_S = 0.02
"""The node has come to rest when it has hardly run for this long."""


class Node:
    """A running node, and a connection to its API."""

    def __init__(self, pid: int, directory: Path) -> None:
        self._pid = pid
        port = int(json.loads((directory / "ready.json").read_text())["api"].rstrip("/").rpartition(":")[2])
        self._address = "127.0.0.1", port
        self._headers = {"Authorization": "Basic " + b64encode((directory / ".cookie").read_bytes().strip()).decode()}

    def http(self, path: str, body: str | None = None) -> Any:
        connection = HTTPConnection(*self._address, timeout=600)
        connection.request("GET" if body is None else "POST", path, body, self._headers)
        answer = json.loads(connection.getresponse().read())
        connection.close()
        return answer

    def call(self, *calls: Sequence[object]) -> None:
        batch = [{"id": 1, "method": call[0], "params": call[1:]} for call in calls]
        errors = [answer["error"] for answer in self.http("/rpc", json.dumps(batch)) if answer["error"]]
        assert not errors, errors[0]

    def switch(self, method: str, block: Block, tip: Block) -> None:
        """Call a method with a block, and wait until the chain has moved to this tip."""
        self.call((method, hash_hex(block.hash)), ("waitforblock", hash_hex(tip.hash)))

    def cost_ms(self, work: Callable[[], object]) -> float:
        """Returns the node's CPU time for some work, including what it does afterwards."""
        before = self._cpu_at_rest()
        work()
        return 1000 * (self._cpu_at_rest() - before)

    def _cpu_at_rest(self) -> float:
        before = -1.0
        while (now := exact_cpu_seconds(self._pid)) - before > REST_S / 100:
            before = now
            time.sleep(REST_S)
        return now


@contextmanager
def store_with(length: int, others: Sequence[Block]) -> Iterator[Path]:
    """Yields the directory of a chain, which also has these other blocks, one for each height."""
    with tempfile.TemporaryDirectory() as temporary:
        directory = Path(temporary) / "node"
        write_chain(directory, length)
        status = Status.BODY | Status.VERIFIED
        index = tuple(IndexRecord.of(block.header, height, status) for height, block in enumerate(others, 1))
        store = LmdbStore(directory, SPEC.genesis_hash)
        store.commit(Batch(bodies={block.hash: block.raw for block in others}, index=index))
        store.close()
        yield directory


@contextmanager
def running(directory: Path) -> Iterator[Node]:
    command = [sys.executable, "-Pm", "pychain", "node", "--network", NETWORK, "--datadir", str(directory)]
    command += ["--p2p-port", "0", "--api-port", "0", "--listen", "127.0.0.1", "--connect-only", "--no-live"]
    process = subprocess.Popen([*command, "--mine-interval", "0", "--log-level", "error"])
    try:
        give_up = time.monotonic() + READY_TIMEOUT_S
        while not (directory / "ready.json").exists():
            if process.poll() is not None or time.monotonic() > give_up:
                raise RuntimeError("the node did not come up")
            time.sleep(REST_S)
        yield Node(process.pid, directory)
    finally:
        process.terminate()
        process.wait()


def child(parent: Block, height: int, miner: int) -> Block:
    template = BlockTemplate(
        height,
        parent.hash,
        SPEC.genesis_bits,
        max(parent.header.time, SPEC.start_time) + 1,
        0,
        0,
        subsidy(SPEC, height),
        0,
        (),
    )
    return mine(template, dev_key(miner).public_key)


def measure(size: int, rounds: int) -> dict[str, float]:
    """Returns milliseconds by what was done."""
    chain, rival = [SPEC.genesis, *blocks_of(SPEC, size)], [SPEC.genesis]
    for height in range(1, size + 1):
        rival.append(child(rival[-1], height, 1))
    costs: dict[str, list[float]] = {}

    def note(name: str, node: Node, work: Callable[[], object], count: int = 1) -> None:
        costs.setdefault(name, []).append(node.cost_ms(work) / count)

    with store_with(size, rival[1:]) as directory:
        for _ in range(rounds):
            with running(directory) as node:  # a new node has no blocks in memory
                for where, tip in (("on disk", rival[-1]), ("in memory", chain[-1])):
                    note(
                        f"reorganisation, per block {where}",
                        node,
                        partial(node.switch, "preciousblock", tip, tip),
                        size,
                    )
    stale = [child(chain[height - 1], height, 2) for height in range(1, size + 1)]
    with store_with(size, stale) as directory, running(directory) as node:
        for _ in range(QUICK_ROUNDS * rounds):
            for path in ("/api/v1/tree", "/api/v1/tree?forks=true"):
                note(path, node, partial(node.http, path))
        for _ in range(QUICK_ROUNDS * rounds):
            chain.append(child(chain[-1], len(chain), 0))
            note("a new block", node, partial(node.call, ("submitblock", chain[-1].raw.hex())))
        for _ in range(rounds):
            node.call(("invalidateblock", hash_hex(chain[1].hash)))
            again = partial(node.switch, "reconsiderblock", chain[1], chain[-1])
            note("connecting again, per block", node, again, len(chain) - 1)
    return {name: statistics.median(each) for name, each in costs.items()}


def main() -> None:
    parser = argparse.ArgumentParser(description="CPU time with many stale branches, and of deep reorganisations.")
    parser.add_argument("--sizes", type=int, nargs=2, default=[1_000, 10_000], metavar="N")
    parser.add_argument("--rounds", type=int, default=3)
    arguments = parser.parse_args()
    print(f"load found {os.getloadavg()[0]:.1f} on {os.cpu_count()} cores; ms of CPU time, medians")
    small, large = (measure(size, arguments.rounds) for size in arguments.sizes)
    print(f"{'':36}{arguments.sizes[0]:10,}{arguments.sizes[1]:10,}{'ratio':>8}")
    for name in small:
        print(f"{name:36}{small[name]:10.3f}{large[name]:10.3f}{large[name] / small[name]:8.2f}")


if __name__ == "__main__":
    main()
