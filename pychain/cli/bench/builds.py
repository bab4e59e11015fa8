"""Compares the SHA-256 kernels of this build with those of another installation, for `--against`.

Identical files of the C core can differ in speed, because the CPU's caches depend on the physical addresses of the
code. That lasts as long as the file stays in memory, so new processes do not help. The comparison therefore has rounds,
and each round starts a process for each build that loads a new copy of its C core. The pairs of a round share the luck
of those two copies, so each round counts as one ratio.
"""

import json
import os
import select
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from math import ceil
from statistics import median
from tempfile import TemporaryDirectory, TemporaryFile, mkdtemp
from typing import IO, NamedTuple

import msgspec

from pychain import native
from pychain.base.errors import ConfigError, format_os_error
from pychain.base.time import NS
from pychain.cli.bench import turns
from pychain.cli.bench.suites import MINING, VERSION_ROLLING
from pychain.cli.bench.timing import SHORTEST_SLICE_NS, confine_to_core, find_amount
from pychain.cli.bench.verdicts import FEWEST_RATIOS, Judgement, Ratio, Turn, judge, measure_pairs
from pychain.cli.output import progress

ROUNDS = 20
"""The rounds for each second of `--seconds`, and for a shorter run. Their interval ignores three unlucky copies."""
MOST_ROUNDS = 100
"""Each round leaves 2 MB in the temporary folder."""
ANSWER_TIMEOUT_S = 60
LONGEST_ANSWER_BYTES = 8192
_VERSIONS = {MINING: 1, VERSION_ROLLING: native.MAX_VERSIONS}


class Build(NamedTuple):
    """An installation of pychain. `label` names it in messages, and `directories` replace its `sys.path`."""

    label: str
    python: str
    directories: Sequence[str] = ()


class Description(msgspec.Struct):
    """The folder of a build's package, and its SHA-256 kernels."""

    package: str
    kernels: list[str]


class Outcome(NamedTuple):
    """The two builds, and the verdict on each kernel that both have."""

    this: Description
    other: Description
    judgements: list[Judgement]


class _Search(NamedTuple):
    benchmark: str
    kernel: str


class _Process:
    """A process that runs `turns.py` for a build. Its methods raise ConfigError if it has ended or hangs."""

    def __init__(self, build: Build, child: subprocess.Popen[bytes], errors: IO[bytes]) -> None:
        assert child.stdin is not None
        assert child.stdout is not None
        self._build = build
        self._child = child
        self._requests = child.stdin
        self._answers = child.stdout
        self._errors = errors
        self.description = self._read(Description, "does not start")

    def take_turn(self, search: _Search, count: int) -> Turn:
        """Let the process take a turn. Its slices of `count` nonces are so short that the fastest is undisturbed."""
        with suppress(BrokenPipeError):  # reading reports why it has ended
            self._requests.write(json.dumps([search.kernel, _VERSIONS[search.benchmark], count]).encode() + b"\n")
        elapsed_ns = self._read(int, f"fails with {search.kernel}")
        return Turn(count, elapsed_ns, least_ns=elapsed_ns, most_ns=elapsed_ns, cost_ns=elapsed_ns)

    def find_count(self, search: _Search) -> int:
        """Returns the nonces for a slice."""
        return find_amount(lambda count: self.take_turn(search, count).elapsed_ns)

    def _read[T](self, kind: type[T], failure: str) -> T:
        cause = f"it has not answered for {ANSWER_TIMEOUT_S} s"
        if select.select([self._answers], [], [], ANSWER_TIMEOUT_S)[0]:
            # Waiting for the end of a line would hang after a prompt.
            if answer := self._answers.read(LONGEST_ANSWER_BYTES):
                with suppress(ValueError):
                    return msgspec.json.decode(answer, type=kind)
                line = answer.decode(errors="replace").strip().partition("\n")[0]
                cause = f"it prints {line[:80]!r}"
            else:
                with suppress(subprocess.TimeoutExpired):
                    cause = self._describe_exit()
        raise ConfigError(f"{self._build.label} {failure}: {cause}")

    def _describe_exit(self) -> str:
        code = self._child.wait(ANSWER_TIMEOUT_S)
        if code < 0:
            return f"signal {-code} has ended it"
        self._errors.seek(0)
        lines = self._errors.read().decode(errors="replace").strip().splitlines()
        return lines[-1] if lines else f"it exits with code {code} and no message"


@contextmanager
def _start(build: Build, copies: str, core: int) -> Iterator[_Process]:
    """Run a build's process on one core, with a new copy of its C core in the folder `copies`."""
    # Without -E and -P, both builds could import the package from PYTHONPATH or from the working directory.
    command = [build.python, "-E", "-P", turns.__file__, mkdtemp(dir=copies), *build.directories]
    environment = {name: value for name, value in os.environ.items() if name != "PYCHAIN_KERNEL"}
    with TemporaryFile() as errors:
        try:
            child = subprocess.Popen(
                command, bufsize=0, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors, env=environment
            )
        except OSError as error:
            cause = "it is a directory; give its bin/python" if os.path.isdir(build.python) else format_os_error(error)
            raise ConfigError(f"{build.label} does not start: {cause}") from None
        with child:
            try:
                process = _Process(build, child, errors)
                confine_to_core(child.pid, core)
                yield process
            finally:
                child.kill()


def this_build() -> Build:
    """Returns the build that this process has imported, which need not be the one that its interpreter would find."""
    return Build("this build", sys.executable, [*sys.path])


def compare_builds(this: Build, other: Build, seconds: float) -> Outcome:
    """Run each kernel that both builds have for about `seconds` on each side, without and with version rolling.

    Raises ConfigError if a build does not start, or fails later.
    """
    most_turns = ceil(seconds * NS / (turns.SLICES * SHORTEST_SLICE_NS))
    rounds = min(ceil(ROUNDS * max(1, seconds)), MOST_ROUNDS, max(most_turns, FEWEST_RATIOS))
    counts: dict[_Search, int] = {}
    ratios: defaultdict[_Search, list[Ratio]] = defaultdict(list)
    # All copies stay until the end, because a new one could otherwise get the memory of an earlier one.
    with TemporaryDirectory(prefix="pychain-bench-") as copies, progress("comparing", "rounds") as show:
        for number in range(rounds):
            show(number, rounds)
            with _start(other, copies, number) as theirs, _start(this, copies, number) as ours:
                counts = counts or _find_counts(ours, theirs)
                for search, count in counts.items():
                    sides = [partial(each.take_turn, search, count) for each in (ours, theirs)]
                    ratio = median(each.measured for each in measure_pairs(sides[0], sides[1], seconds / rounds))
                    ratios[search].append(Ratio(ratio, ratio, ratio))
    judgements = [
        judge(search.benchmark, search.kernel, ratios[search], seconds, (count, count))
        for search, count in counts.items()
    ]
    return Outcome(ours.description, theirs.description, judgements)


def _find_counts(ours: _Process, theirs: _Process) -> dict[_Search, int]:
    """Returns the nonces of a slice for each search. Both builds get the same number, because speed depends on it."""
    kernels = [name for name in ours.description.kernels if name in theirs.description.kernels]
    searches = [_Search(benchmark, kernel) for benchmark in _VERSIONS for kernel in kernels]
    return {search: max(ours.find_count(search), theirs.find_count(search)) for search in searches}
