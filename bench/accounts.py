"""The time to connect a block of 2,000 transfers with millions of accounts, compared with 10,000 accounts.

    python bench/accounts.py [--accounts N] [--blocks N] [--cold] [--json]

Two nodes with prepared stores get blocks alternately. Each transfer has another sender and a random recipient, and is
not in the mempool. The time runs from the submission of a block until it is the durable tip, and the result is the
ratio of the medians. --cold first evicts the stores from the page cache.
"""

from __future__ import annotations

import argparse
import json
import os
import statistics
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

from chains import BALANCE, Account, Chain, network
from support.daemons import run_node

from pychain.chain.spec import ChainSpec, parse_spec
from pychain.consensus.state import Account as State
from pychain.daemon.store import LmdbStore
from pychain.ledger.store import Batch

FEW_ACCOUNTS, MANY_ACCOUNTS = 10_000, 5_000_000
TRANSFERS = 2_000
ACCOUNTS_PER_COMMIT = 50_000
"""The number of accounts in one commit."""
WARM_UP_BLOCKS = 3
"""The number of blocks at the start that are not measured."""


class Population:
    """`count` accounts with random keys. Up to `payers` of them can sign."""

    def __init__(self, count: int, payers: int) -> None:
        self.payers = [Account(number) for number in range(1, min(count, payers) + 1)]
        others = (os.urandom(32) for _ in range(count - len(self.payers)))
        self.keys = sorted([*(payer.key for payer in self.payers), *others])

    def blocks(self, chain: Chain, count: int) -> Iterator[bytes]:
        """Yields blocks in which each transfer has another sender and a random recipient."""
        for number in range(count):
            senders = [(number * TRANSFERS + i) % len(self.payers) for i in range(TRANSFERS)]
            recipients = [self.keys[int.from_bytes(os.urandom(8), "big") % len(self.keys)] for _ in senders]
            pairs = zip(senders, recipients, strict=True)
            yield chain.extend([self.payers[payer].pay(chain.spec.genesis_hash, to) for payer, to in pairs])


def prepare(datadir: Path, spec_file: Path, accounts: int, blocks: int) -> list[str]:
    """Fill a store with funded accounts directly, which takes a minute instead of days. Returns blocks in hex."""
    spec = parse_spec(spec_file.read_text(encoding="utf-8"))
    population = Population(accounts, blocks * TRANSFERS)
    with run_node(datadir, spec_file):
        pass  # the node creates the store and its genesis block
    store_accounts(datadir, spec, population.keys)
    return [raw.hex() for raw in population.blocks(Chain(spec), blocks)]


def evict_from_page_cache(datadir: Path) -> None:
    with (datadir / "state" / "data.mdb").open("rb") as file:
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def store_accounts(directory: Path, spec: ChainSpec, keys: list[bytes]) -> None:
    store = LmdbStore(directory, spec.genesis_hash)
    for start in range(0, len(keys), ACCOUNTS_PER_COMMIT):
        store.commit(Batch(accounts=dict.fromkeys(keys[start : start + ACCOUNTS_PER_COMMIT], State(BALANCE, 0))))
        store.advance()  # makes the commit visible to reads
        while store.tend(quiet=True):  # sweeps the journal, as an idle node does
            pass
    store.close()


def measure(directory: Path, counts: tuple[int, int], blocks: int, is_cold: bool) -> list[list[float]]:
    """Returns the seconds of each block, for each number of accounts in `counts`."""
    spec_file = directory / "network.toml"
    spec_file.write_text(network([(Account(0).key, BALANCE)]), encoding="utf-8")
    datadirs = [directory / "few", directory / "many"]
    chains = [
        prepare(each, spec_file, count, blocks + WARM_UP_BLOCKS) for each, count in zip(datadirs, counts, strict=True)
    ]
    if is_cold:
        for datadir in datadirs:
            evict_from_page_cache(datadir)
    times: list[list[float]] = [[], []]
    with ExitStack() as stack:
        nodes = [stack.enter_context(run_node(datadir, spec_file)) for datadir in datadirs]
        for number in range(blocks + WARM_UP_BLOCKS):
            for side in (0, 1) if number % 2 else (1, 0):
                begin = time.perf_counter()
                refusal = nodes[side].call("submitblock", chains[side][number])
                times[side].append(time.perf_counter() - begin)
                assert refusal is None, refusal
    return [each[WARM_UP_BLOCKS:] for each in times]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--accounts", type=int, default=MANY_ACCOUNTS)
    parser.add_argument("--blocks", type=int, default=40)
    parser.add_argument("--cold", action="store_true")
    parser.add_argument("--json", action="store_true")
    arguments = parser.parse_args()
    load, counts = os.getloadavg()[0], (FEW_ACCOUNTS, arguments.accounts)
    with tempfile.TemporaryDirectory() as directory:
        sides = measure(Path(directory), counts, arguments.blocks, arguments.cold)
    medians = [1e3 * statistics.median(side) for side in sides]
    ratio = medians[1] / medians[0]
    if arguments.json:
        times = {str(count): side for count, side in zip(counts, sides, strict=True)}
        print(json.dumps({"load": load, "ratio": ratio, "seconds": times}))
        return
    print(f"load {load:.1f} on {os.cpu_count()} cores")
    for count, side, median in zip(counts, sides, medians, strict=True):
        print(f"{count:,} accounts: {median:.1f} ms a block ({1e3 * min(side):.1f} to {1e3 * max(side):.1f})")
    print(f"{ratio:.2f} times as long")


if __name__ == "__main__":
    main()
