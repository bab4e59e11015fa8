"""Measure how often `pychain bench`, pytest-benchmark and pyperf notice a known, small change of a search.

    python bench/small_changes.py [--trials N] [--percent P...] [--load N] [--only TOOL...]

The changed search waits in a loop after each call, for a fixed part of the time that the call took. Each tool also
compares two equal searches, which shows its false alarms. Every tool measures each side for about a second.

    miner             the verdict of `pychain bench --miner` on two functions
    against           the verdicts of `pychain bench --against` on two builds; a run has one for each kernel and mode
    pytest-benchmark  the column `Min` of two runs, if it differs by over 1%, which is also the limit of `pychain bench`
    pyperf            `pyperf compare_to` for two runs of five processes, if it calls their difference significant

A trial of all tools with one change takes about 20 seconds.
"""

import argparse
import json
import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from importlib.util import find_spec
from pathlib import Path
from statistics import mean
from tempfile import TemporaryDirectory
from typing import NamedTuple

import pychain
from pychain import native
from pychain.cli.bench.builds import Build, compare_builds
from pychain.cli.bench.miner_files import MinerFiles
from pychain.cli.bench.miners import Miner, compare_miners
from pychain.cli.bench.verdicts import SMALLEST_CHANGE, Judgement
from pychain.system.core_check import find_core_fault

SECONDS = 1.0
SLOW_DOWN = """
from time import perf_counter_ns

def slow_down(search):
    def slower(*arguments):
        began_ns = perf_counter_ns()
        result = search(*arguments)
        end_ns = began_ns + (perf_counter_ns() - began_ns) * {factor}
        while perf_counter_ns() < end_ns:
            pass
        return result
    return slower
"""
MINER = """
from pychain import native

native.use({kernel!r})
search = slow_down(native.search)

def run():
    search(bytes(80), 0, 0, 2**14)

def test_search(benchmark):
    benchmark(run)
"""
"""Its `run` is about as long as a slice of `pychain bench`, which is the best case for the column `Min`."""
BUILD = "search, search_rolling = slow_down(search), slow_down(search_rolling)\n"


class Answer(NamedTuple):
    """A tool's verdict on the second search, and the speed that it reports for it as a multiple of the first."""

    verdict: str
    ratio: float
    interval: tuple[float, float] | None = None


def read_answer(judgement: Judgement) -> Answer:
    comparison = judgement.comparison
    return Answer(comparison.verdict, comparison.ratio, (comparison.low, comparison.high))


type Trial = Callable[[Path, list[float]], list[list[Answer]]]
"""Compares the unchanged search with each percentage of change. Returns the answers for each percentage."""


def write_miner(folder: Path, percent: float) -> Path:
    path = folder / f"miner_{percent}.py".replace(".", "_", 1)
    path.write_text(SLOW_DOWN.format(factor=1 + percent / 100) + MINER.format(kernel=native.kernels()[0]))
    return path


def write_build(folder: Path, percent: float) -> Build:
    """Returns a copy of this package whose searches are slower."""
    root = folder / f"build-{percent}"
    if not root.exists():
        shutil.copytree(Path(pychain.__file__).parent, root / "pychain")
        with (root / "pychain" / "native" / "__init__.py").open("a") as source:
            source.write(SLOW_DOWN.format(factor=1 + percent / 100) + BUILD)
    return Build(f"the build with {percent}%", sys.executable, [str(root), *sys.path])


def run_python(folder: Path, *arguments: str) -> str:
    environment = os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, *arguments]
    done = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise SystemExit(f"{arguments[1]} has failed:\n{done.stdout}{done.stderr}")
    return done.stdout


def try_miner(folder: Path, percents: list[float]) -> list[list[Answer]]:
    with MinerFiles() as files:
        miners = [Miner(f"{write_miner(folder, each)}:search", files) for each in [0.0, *percents]]
        return [[read_answer(each)] for each in compare_miners(miners, SECONDS)]


def try_against(folder: Path, percents: list[float]) -> list[list[Answer]]:
    outcomes = [compare_builds(write_build(folder, each), write_build(folder, 0.0), SECONDS) for each in percents]
    return [[*map(read_answer, outcome.judgements)] for outcome in outcomes]


def try_pytest_benchmark(folder: Path, percents: list[float]) -> list[list[Answer]]:
    def measure(percent: float) -> float:
        options = ["-p", "benchmark", f"--benchmark-max-time={SECONDS}", "--benchmark-json=pytest.json"]
        run_python(folder, "-m", "pytest", *options, str(write_miner(folder, percent)))
        return json.loads((folder / "pytest.json").read_text())["benchmarks"][0]["stats"]["min"]

    def answer(ratio: float) -> Answer:
        return Answer(
            "faster" if ratio > SMALLEST_CHANGE else "slower" if ratio < 1 / SMALLEST_CHANGE else "same", ratio
        )

    before = measure(0.0)
    return [[answer(before / measure(each))] for each in percents]


def try_pyperf(folder: Path, percents: list[float]) -> list[list[Answer]]:
    import pyperf

    def measure(percent: float, file: str) -> float:
        (folder / file).unlink(missing_ok=True)
        setup = f"import sys; sys.path.append({str(folder)!r}); from {write_miner(folder, percent).stem} import run"
        options = ["--processes=5", "--values=3", "--warmups=1", "--loops=128", "--copy-env", "--quiet"]
        run_python(folder, "-m", "pyperf", "timeit", *options, "--output", file, "--setup", setup, "run()")
        return pyperf.Benchmark.load(str(folder / file)).mean()

    def answer(ratio: float) -> Answer:
        is_hidden = "not significant" in run_python(folder, "-m", "pyperf", "compare_to", "before.json", "after.json")
        return Answer("same" if is_hidden else "faster" if ratio > 1 else "slower", ratio)

    before = measure(0.0, "before.json")
    return [[answer(before / measure(each, "after.json"))] for each in percents]


TOOLS: dict[str, Trial] = {
    "miner": try_miner,
    "against": try_against,
    "pytest-benchmark": try_pytest_benchmark,
    "pyperf": try_pyperf,
}


@contextmanager
def busy_processes(count: int) -> Iterator[None]:
    """Run processes that compute without a pause. Each also ends by itself if this process is killed."""
    loop = f"import os\nwhile os.getppid() == {os.getpid()}: sum(range(10**5))"
    processes = [subprocess.Popen([sys.executable, "-c", loop]) for _ in range(count)]
    try:
        yield
    finally:
        for process in processes:
            process.kill()
            process.wait()


def measure_tool(name: str, folder: Path, percents: list[float], trials: int) -> None:
    """Print a tool's line. `percents` begins with 0."""
    answers: list[list[Answer]] = [[] for _ in percents]
    loads = []
    while len(answers[0]) < trials:
        for earlier, new in zip(answers, TOOLS[name](folder, percents), strict=True):
            earlier.extend(new)
        loads.append(os.getloadavg()[0])
    equal, *changed = answers
    counts = [sum(each.verdict in ("faster", "slower") for each in equal)]
    counts += [sum(each.verdict == "slower" for each in group) for group in changed]
    truths = [(each, 1 / (1 + p / 100)) for p, group in zip(percents, answers, strict=True) for each in group]
    error = max(abs(each.ratio / truth - 1) for each, truth in truths)
    covered = [each.interval[0] <= truth <= each.interval[1] for each, truth in truths if each.interval]
    cells = [f"{count} of {len(equal)}" for count in counts]
    cells += [f"{error:.1%}", f"{sum(covered)} of {len(covered)}" if covered else "", f"{mean(loads):.1f}"]
    print(f"{name:<18}" + "".join(f"{cell:>15}" for cell in cells), flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--trials", type=int, default=8, help="the least number of verdicts for each cell (8)")
    parser.add_argument("--percent", type=float, nargs="+", default=[2.5], help="the extra time of a change (2.5)")
    parser.add_argument("--load", type=int, default=0, metavar="N", help="run N busy processes meanwhile (0)")
    parser.add_argument("--only", nargs="+", choices=TOOLS, default=list(TOOLS), metavar="TOOL", help="%(choices)s")
    options = parser.parse_args()
    if options.trials < 1 or min(options.percent) <= 0:
        parser.error("--trials and --percent must be positive")
    if problem := find_core_fault() or native.fallback_reason:
        raise SystemExit(str(problem))
    for name in {"pytest-benchmark", "pyperf"}.intersection(options.only):
        if find_spec(name.replace("-", "_")) is None:
            raise SystemExit(f"{name} is missing. Run `pip install -e '.[bench]'`, or choose other tools with --only")

    print(f"{native.cpu().name}, {os.process_cpu_count()} cores, {options.load} busy processes\n")
    noticed = [f"noticed {each:g}%" for each in options.percent]
    columns = ["false alarms", *noticed, "largest error", "true intervals", "load"]
    print(f"{'':<18}" + "".join(f"{column:>15}" for column in columns))
    with TemporaryDirectory() as folder, busy_processes(options.load):
        for name in options.only:
            measure_tool(name, Path(folder), [0.0, *options.percent], options.trials)


if __name__ == "__main__":
    main()
