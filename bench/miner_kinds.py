"""Check that `pychain bench --miner` gives each kind of miner its true rate and a true verdict.

    python bench/miner_kinds.py [--load N] [--seconds S] [--only KIND...]

Each kind is compared with the C miner of the benchmark guide, on which most kinds are built. The truth comes from
direct calls of about three seconds, without load. Other tenants of a host slow such long calls, so the fastest of three
counts. With `--load`, only the verdicts are meant to hold.

The two devices are imitated: they sleep for the time that a launch and the hashes would take. numba is left out if it
is not installed. A kind takes about half a minute, and a pool in each call several times as long.
"""

import argparse
import json
import os
import re
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path
from tempfile import TemporaryDirectory

from small_changes import busy_processes

from pychain import native
from pychain.cli.bench.labels import format_ratio, format_si

GUIDE = Path(__file__).parents[1] / "docs" / "guides" / "benchmark.md"
KINDS_FILE = Path(__file__).with_name("support") / "kinds_of_miners.py"
KINDS = {
    "ctypes": "in_c.py:search",
    "Python": "simple.py:search",
    "cffi": "kinds.py:with_cffi",
    "numba": "kinds.py:with_numba",
    "threads": "kinds.py:with_threads",
    "kept pool": "kinds.py:with_kept_pool",
    "pool in each call": "kinds.py:with_new_pool",
    "short path": "kinds.py:with_short_path",
    "device": "kinds.py:with_device",
    "dear device": "kinds.py:with_dear_device",
}
DIRECT_CALLS = """
import importlib, sys, time

file, _, name = sys.argv[1].partition(".py:")
search = getattr(importlib.import_module(file), name)

def measure(count):
    began = time.perf_counter()
    search(bytes(80), 0, 0, count)
    return count / (time.perf_counter() - began)

count = 2**16
for _ in range(3):
    count = min(int(measure(count) / 2), 2**32 - 1)
print(max(measure(min(6 * count, 2**32 - 1)) for _ in range(int(sys.argv[2]))))
"""


def write_miners(folder: Path) -> None:
    """Write the guide's files and the other kinds into a folder, and compile the guide's library."""
    guide = GUIDE.read_text()
    for name, source in re.findall(r"^cat > (\S+) <<'END'\n(.*?)^END$", guide, re.MULTILINE | re.DOTALL):
        (folder / name).write_text(source)
    [command] = re.findall(r"^cc .*", guide, re.MULTILINE)
    subprocess.run(command.split(), cwd=folder, check=True)
    (folder / "kinds.py").write_text(KINDS_FILE.read_text())


def run_python(folder: Path, *arguments: str) -> str:
    return subprocess.check_output([sys.executable, *arguments], cwd=folder, text=True)


def measure_direct_rate(folder: Path, miner: str, calls: int = 3) -> float:
    """Returns the rate of the fastest of some long calls."""
    return float(run_python(folder, "-c", DIRECT_CALLS, miner, str(calls)))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--load", type=int, default=0, metavar="N", help="run N busy processes meanwhile (0)")
    parser.add_argument("--seconds", default="0.5", help="as for `pychain bench` (0.5)")
    parser.add_argument("--only", nargs="+", choices=KINDS, default=list(KINDS), metavar="KIND", help="%(choices)s")
    options = parser.parse_args()
    print(f"{native.cpu().name}, {os.process_cpu_count()} cores, {options.load} busy processes\n")
    print(f"{'':<18}{'direct':>8}{'row':>8}{'error':>8}{'slice':>15}{'true ratio':>12}  verdict")
    with TemporaryDirectory() as name:
        folder = Path(name)
        write_miners(folder)
        first_rate = measure_direct_rate(folder, KINDS["ctypes"])
        for kind in options.only:
            if kind == "numba" and find_spec("numba") is None:
                continue
            rate = measure_direct_rate(folder, KINDS[kind])
            command = ["bench", "--json", "--seconds", options.seconds, "--miner", KINDS["ctypes"], "--miner"]
            with busy_processes(options.load):
                report = json.loads(run_python(folder, "-m", "pychain", *command, KINDS[kind]))
            [row] = [each for each in report["rows"] if each["name"] == KINDS[kind]]
            [result] = report["comparisons"]
            print(
                f"{kind:<18}{format_si(rate):>8}{format_si(row['median']):>8}{row['median'] / rate - 1:>+8.1%}"
                f"{row['slice_nonces']:>15,}{format_ratio(rate / first_rate):>12}  "
                f"{result['verdict']}, {format_ratio(result['low'])} to {format_ratio(result['high'])}",
                flush=True,
            )


if __name__ == "__main__":
    main()
