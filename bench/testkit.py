"""The time that a test spends on its nodes, in the real and the virtual runtime of the test kit.

    python bench/testkit.py [--rounds N]

Medians of wall time: the first start of two real nodes, their reuse from the pool (reset and connected again), a
virtual network of four, and a virtual hour of blocks every 60 s over four nodes. Then 100 snapshots and reverts of four
real nodes, with their memory, descriptors and tips before and after. The machine's load is printed as well.
"""

from __future__ import annotations

import argparse
import os
import statistics
import time
from collections.abc import Callable
from pathlib import Path

from pychain.testing.networks import Network
from pychain.testing.session import Session

CYCLES = 100


def timed(action: Callable[[], object]) -> float:
    """Returns the wall time of `action` in seconds."""
    begin = time.perf_counter()
    action()
    return time.perf_counter() - begin


def print_duration(label: str, seconds: float) -> None:
    print(f"{label:<52} {seconds * 1000:8.1f} ms", flush=True)


def measure_real_nodes(session: Session, rounds: int) -> None:
    begin = time.perf_counter()
    net = session.network(2)
    print_duration("first start of two real nodes", time.perf_counter() - begin)

    def reuse() -> None:
        nonlocal net
        net.close()
        net = session.network(2)

    print_duration("two real nodes, reused from the pool", statistics.median(timed(reuse) for _ in range(rounds)))
    net.close()


def measure_virtual_nodes(session: Session, rounds: int) -> None:
    def new_network(seed: int) -> Network:
        return session.network(4, world="virtual", seed=seed)

    new_network(0)  # an unmeasured network imports the modules
    print_duration("a virtual network of four", statistics.median(timed(lambda: new_network(1)) for _ in range(rounds)))

    def simulate_hour() -> None:
        net = new_network(2)
        for minute in range(60):
            net[minute % 4].mine()
            net.sleep(60)
        assert {node.tip.height for node in net} == {60}

    print_duration(
        "a virtual hour of blocks every 60 s over four nodes", statistics.median(timed(simulate_hour) for _ in range(3))
    )


def measure_reverts(session: Session) -> None:
    """Time snapshots and reverts, and show whether they leak memory, file descriptors or chain tips."""
    net = session.network(4)
    processes = [node.process.identity.pid for node in net._runtime._devnet.nodes]  # type: ignore[attr-defined]

    def resource_usage() -> tuple[int, int, int]:
        memory = sum(int(Path(f"/proc/{pid}/statm").read_text().split()[1]) for pid in processes)
        files = sum(len(os.listdir(f"/proc/{pid}/fd")) for pid in processes)
        return memory * os.sysconf("SC_PAGE_SIZE") >> 20, files, sum(len(node.call("getchaintips")) for node in net)

    for number in range(CYCLES + 10):
        if number == 10:  # caches are filled by then
            before, begin = resource_usage(), time.perf_counter()
        snapshot = net.snapshot()
        net[number % 4].mine(2)
        net.wait_converged()
        net.revert(snapshot)
    took = (time.perf_counter() - begin) / CYCLES
    print(f"{CYCLES} snapshots and reverts of four real nodes, {took * 1000:.0f} ms each, two blocks included:")
    for label, old, new in zip(("MB", "descriptors", "tips"), before, resource_usage(), strict=True):
        print(f"    {old} {label} before, {new} after")
    net.close()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=20)
    rounds = parser.parse_args().rounds
    print(f"load {os.getloadavg()[0]:.1f} on {os.cpu_count()} cores")
    session = Session()
    try:
        measure_virtual_nodes(session, rounds)
        measure_real_nodes(session, rounds)
        measure_reverts(session)
    finally:
        session.close()


if __name__ == "__main__":
    main()
