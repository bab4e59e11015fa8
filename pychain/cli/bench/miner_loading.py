"""Loads the functions that `--miner` names, and directs what they print and the reports of their crashes."""

import faulthandler
import os
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, redirect_stdout

from pychain.cli.bench.miner_files import MinerFiles
from pychain.cli.bench.miners import Miner
from pychain.cli.output import progress
from pychain.system.libc import find_c_function


@contextmanager
def load_miners(names: Sequence[str]) -> Iterator[dict[str, Miner]]:
    """Yields the checked miners by their names."""
    if not names:
        yield {}
        return
    with MinerFiles() as files, _divert_output(), _report_crashes():
        miners: dict[str, Miner] = {}
        with progress("checking", "miners", has_thread=False) as show:
            for name in dict.fromkeys(names):
                show(len(miners), len({*names}), name)
                miners[name] = Miner(name, files)
        yield miners


@contextmanager
def _report_crashes() -> Iterator[None]:
    """Print the file and line at which a signal such as SIGSEGV ends a miner, or one of its worker processes."""
    with ExitStack() as stack:
        if not faulthandler.is_enabled():
            faulthandler.enable(file=2)
            stack.callback(faulthandler.disable)
        if "PYTHONFAULTHANDLER" not in os.environ:
            os.environ["PYTHONFAULTHANDLER"] = "1"
            stack.callback(os.environ.pop, "PYTHONFAULTHANDLER", None)
        yield


@contextmanager
def _divert_output() -> Iterator[None]:
    """Send what miners print to standard error, also from C code and from the programs that they start."""
    results = os.dup(1)
    try:
        os.dup2(2, 1)
        with redirect_stdout(sys.stderr):
            yield
    finally:
        if fflush := find_c_function("fflush", "c_void_p"):
            fflush(None)  # C would otherwise write its buffer at the exit
        os.dup2(results, 1)
        os.close(results)
