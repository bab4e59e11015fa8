"""Check that `pychain miner --miner` keeps each kind of miner busy, so that it reaches 95% of its direct rate.

    python bench/miner_rates.py [--rounds N] [--only KIND...]

The kinds are those of `miner_kinds.py`. The two devices are imitated: they sleep for the time that a launch and the
hashes would take. numba is left out if it is not installed.

The direct rate comes from plain calls of about three seconds, or of all nonces. The same function then mines for a real
node, whose difficulty is so high that it finds no share. A wrapper records when each call begins, so the mined rate
includes all time between the calls. It is measured over periods of at least three seconds. Other tenants of a host slow
both, so the fastest call and the fastest period count. `busy` is the part of all mining time that was spent in calls.

The machine must be idle. A kind takes about half a minute, and a pool in each call several times as long. The exit code
is 1 if a kind stays below 95%.
"""

import argparse
import os
import signal
import subprocess
import sys
import time
from importlib.util import find_spec
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import NamedTuple

from miner_kinds import KINDS, measure_direct_rate, write_miners
from mining_node import ADDRESS, NETWORK
from support.daemons import TIMEOUT_S, run_node, wait_until

from pychain import native
from pychain.cli.bench.labels import format_si

PERIOD_S = 3
LEAST_PART = 0.95
SHARE_DIFFICULTY = 65536
RECORDER = """
import time
from {module} import {function} as recorded

def search(header, target, start, count):
    began = time.perf_counter()
    result = recorded(header, target, start, count)
    if 0 < target < 2**210:  # only the node's jobs have such a target
        with open("calls.txt", "a") as calls:
            print(began, time.perf_counter() - began, result[1], file=calls)
    return result
"""


class Call(NamedTuple):
    began_s: float
    took_s: float
    nonces: float


def read_calls(path: Path) -> list[Call]:
    """Returns the recorded calls, without a line that is still being written."""
    return [Call(*map(float, line.split())) for line in path.read_text().split("\n")[:-1]]


def list_period_rates(calls: list[Call]) -> list[float]:
    """Returns the rate of each complete period. A period lasts from the start of a call to the start of a later one."""
    rates = []
    first = 0
    for index, call in enumerate(calls):
        if (elapsed_s := call.began_s - calls[first].began_s) >= PERIOD_S:
            rates.append(sum(each.nonces for each in calls[first:index]) / elapsed_s)
            first = index
    return rates


def mine(folder: Path, miner: str, server: str, periods: int) -> list[Call]:
    """Let a function mine for this many periods, and return its calls."""
    module, _, function = miner.partition(".py:")
    (folder / "recorder.py").write_text(RECORDER.format(module=module, function=function))
    record = folder / "calls.txt"
    record.write_text("")
    options = ["--user", ADDRESS, "--password", f"d={SHARE_DIFFICULTY}", "--json", "--miner", "recorder.py:search"]
    command = [sys.executable, "-m", "pychain", "miner", server, *options]
    with subprocess.Popen(command, cwd=folder, stdout=subprocess.DEVNULL) as process:

        def has_finished() -> bool:
            if process.poll() is not None:
                raise SystemExit(f"pychain miner has exited with code {process.returncode}")
            return len(list_period_rates(read_calls(record))) >= periods

        try:
            wait_until(has_finished, f"{miner} does not mine", TIMEOUT_S, 0.5)
        finally:
            process.send_signal(signal.SIGTERM)
    return read_calls(record)


def measure_kind(folder: Path, kind: str, server: str, rounds: int) -> float:
    """Print a kind's row. Returns the part of its direct rate that it has reached."""
    direct = measure_direct_rate(folder, KINDS[kind], rounds)
    calls = mine(folder, KINDS[kind], server, rounds)
    mined = max(list_period_rates(calls))
    busy = sum(each.took_s for each in calls[:-1]) / (calls[-1].began_s - calls[0].began_s)
    print(
        f"{kind:<18}{format_si(direct):>8}{format_si(mined):>8}{mined / direct:>8.1%}{busy:>8.1%}"
        f"{median(each.took_s for each in calls):>8.2f} s{'  imitated' if 'device' in kind else ''}",
        flush=True,
    )
    return mined / direct


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=3, metavar="N", help="the direct calls, and the periods (3)")
    parser.add_argument("--only", nargs="+", choices=KINDS, default=list(KINDS), metavar="KIND", help="%(choices)s")
    options = parser.parse_args()
    if options.rounds < 1:
        parser.error(f"--rounds must be at least 1, not {options.rounds}")
    kinds = [kind for kind in options.only if kind != "numba" or find_spec("numba")]
    print(f"{native.cpu().name}, {os.process_cpu_count()} cores, load {os.getloadavg()[0]:.2f}\n")
    print(f"{'':<18}{'direct':>8}{'mined':>8}{'part':>8}{'busy':>8}{'one call':>10}")
    with TemporaryDirectory() as name:
        folder = Path(name)
        write_miners(folder)
        spec = folder / "unsolvable.toml"
        spec.write_text(NETWORK.format(now=int(time.time())))
        with run_node(folder / "node", spec, "--stratum-port=0") as node:
            server = node.call("getstratuminfo")["listening"]
            parts = {kind: measure_kind(folder, kind, server, options.rounds) for kind in kinds}
    if slow := [kind for kind, part in parts.items() if part < LEAST_PART]:
        raise SystemExit(f"below {LEAST_PART:.0%} of the direct rate: {', '.join(slow)}")


if __name__ == "__main__":
    main()
