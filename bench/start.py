"""The start of a node with 100,000 blocks: the time until its API answers, and its memory.

    python bench/start.py [--blocks N] [--rounds N] [--idle S] [--datadir DIR] [--against PYTHON]

The chain has valid empty blocks of the network `dev`, and is written directly into a store. --datadir keeps it for the
next run. Each round starts a new `pychain node`, and reads its memory when it is ready and again after it has idled.
--against also measures another installation, which must be able to read this version's store.
"""

from __future__ import annotations

import argparse
import itertools
import os
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from daemons import cache_bytecode, run_node
from processes import cpu_seconds

from pychain import native
from pychain.chain.block import Block
from pychain.chain.spec import ChainSpec, packaged_spec
from pychain.consensus.state import ABSENT, Account, Reward, connect_block, genesis_accounts, maturing_height, reward_of
from pychain.consensus.subsidy import subsidy
from pychain.daemon.store import LmdbStore
from pychain.ledger.store import Batch, IndexRecord, Status
from pychain.ledger.template import BlockTemplate
from pychain.wallet.keys import dev_key

NETWORK = "dev"
BLOCKS_PER_COMMIT = 2_000
SEARCH_NONCES = 1 << 20
MEMORY_FIELDS = ("VmRSS", "VmHWM", "RssAnon", "RssFile", "Pss", "Pss_Anon")


class State:
    """The accounts after the blocks that have been written so far."""

    def __init__(self, spec: ChainSpec) -> None:
        self.accounts: dict[bytes, Account] = genesis_accounts(spec)

    def account(self, key: bytes) -> Account:
        return self.accounts.get(key, ABSENT)


class Round(NamedTuple):
    """The wall and CPU seconds until a node was ready, and its memory in KiB at that time and after idling."""

    ready_s: float
    cpu_s: float
    at_ready: dict[str, int]
    at_rest: dict[str, int]


def mine(template: BlockTemplate, recipient: bytes) -> Block:
    coinbase = template.coinbase(recipient, bytes(32))
    nonce, _ = native.search(template.header_prefix(coinbase, template.time), template.target, 0, SEARCH_NONCES)
    assert nonce is not None
    return template.block(coinbase, template.time, nonce)


def blocks_of(spec: ChainSpec, count: int) -> Iterator[Block]:
    """Yields `count` empty blocks after genesis, one second apart."""
    assert spec.retarget == "fixed"
    recipient, prev_hash, start = dev_key(0).public_key, spec.genesis_hash, max(spec.genesis_time, spec.start_time)
    for height in range(1, count + 1):
        template = BlockTemplate(
            height, prev_hash, spec.genesis_bits, start + height, 0, 0, subsidy(spec, height), 0, ()
        )
        block = mine(template, recipient)
        prev_hash = block.hash
        yield block


def write_chain(directory: Path, count: int) -> None:
    """Write the store that a node would have after connecting `count` empty blocks."""
    spec = packaged_spec(NETWORK)
    store, state = LmdbStore(directory, spec.genesis_hash), State(spec)
    status = Status.BODY | Status.VERIFIED | Status.CONNECTED
    genesis = spec.genesis
    rewards = [Reward(bytes(32), 0)]
    store.commit(
        Batch(
            bodies={genesis.hash: genesis.raw},
            index=(IndexRecord.of(genesis.header, 0, status),),
            accounts=dict(state.accounts),
            undo={genesis.hash: bytes(1)},
            rewards={genesis.hash: rewards[0]},
            connected={genesis.hash: genesis},
            tip=genesis.hash,
        )
    )
    numbered = enumerate(blocks_of(spec, count), 1)
    while gathered := list(itertools.islice(numbered, BLOCKS_PER_COMMIT)):
        changes: dict[bytes, Account] = {}
        undo = {}
        first = len(rewards)
        for height, block in gathered:
            matures = maturing_height(spec, height)
            connection = connect_block(spec, block, height, state, rewards[matures] if matures else None)
            state.accounts |= connection.changes
            changes |= connection.changes
            undo[block.hash] = connection.undo_record
            rewards.append(reward_of(connection.coinbase))
        store.commit(
            Batch(
                bodies={block.hash: block.raw for _, block in gathered},
                index=tuple(IndexRecord.of(block.header, height, status) for height, block in gathered),
                accounts=changes,
                undo=undo,
                rewards={block.hash: reward for (_, block), reward in zip(gathered, rewards[first:], strict=True)},
                connected={block.hash: block for _, block in gathered},
                tip=gathered[-1][1].hash,
            )
        )
        store.advance()
    store.close()


def memory_of(pid: int) -> dict[str, int]:
    """Returns the `MEMORY_FIELDS` of a process in KiB, as Linux reports them."""
    memory = {}
    for name in ("status", "smaps_rollup"):
        for line in Path(f"/proc/{pid}/{name}").read_text().splitlines():
            key, _, value = line.partition(":")
            if key in MEMORY_FIELDS:
                memory[key] = int(value.split()[0])
    return memory


def measure_start(directory: Path, idle_s: float, python: str) -> Round:
    """Start a node, let it idle for `idle_s`, and stop it."""
    begin = time.perf_counter()
    with run_node(directory, NETWORK, "--log-level=warning", python=python) as node:
        took, pid = time.perf_counter() - begin, node.process.pid
        cpu, at_ready = cpu_seconds(pid), memory_of(pid)
        time.sleep(idle_s)
        return Round(took, cpu, at_ready, memory_of(pid))


def report(blocks: int, rounds: list[Round], idle_s: float, load: float) -> None:
    ready = [one.ready_s for one in rounds]
    print(f"{blocks:,} blocks, {len(rounds)} rounds, load {load:.1f} on {os.cpu_count()} cores")
    print(f"ready after {statistics.median(ready):.3f} s (median; {min(ready):.3f} to {max(ready):.3f})")
    print(f"CPU time until then {statistics.median(one.cpu_s for one in rounds):.2f} s")
    for when, memories in (
        ("when ready", [one.at_ready for one in rounds]),
        (f"after {idle_s:.0f} s", [one.at_rest for one in rounds]),
    ):
        parts = [
            f"{name} {statistics.median(memory[name] for memory in memories) / 1024:.1f}" for name in MEMORY_FIELDS
        ]
        print(f"{when}, MiB: " + ", ".join(parts))


def main() -> None:
    parser = argparse.ArgumentParser(description="How soon a node on a long chain is ready, and its memory.")
    parser.add_argument("--blocks", type=int, default=100_000)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument(
        "--idle", type=float, default=10.0, metavar="S", help="seconds before the memory is read again (10)"
    )
    parser.add_argument("--datadir", type=Path, metavar="DIR", help="keep the chain here for the next run")
    parser.add_argument("--against", metavar="PYTHON", help="the interpreter of another installation")
    arguments = parser.parse_args()
    load = os.getloadavg()[0]
    with tempfile.TemporaryDirectory() as temporary:
        directory = arguments.datadir or Path(temporary) / "node"
        cache_bytecode(Path(temporary) / "bytecode")
        if not (directory / "state").exists():
            write_chain(directory, arguments.blocks)
        rounds: dict[str, list[Round]] = {python: [] for python in (sys.executable, arguments.against) if python}
        for python in rounds:
            measure_start(directory, 0, python)  # an unmeasured start compiles the modules and fills the page cache
        for _ in range(arguments.rounds):
            for python, measured in rounds.items():
                measured.append(measure_start(directory, arguments.idle, python))
    for python, measured in rounds.items():
        print(f"# {python}")
        report(arguments.blocks, measured, arguments.idle, load)


if __name__ == "__main__":
    main()
