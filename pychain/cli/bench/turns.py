"""Times the turns of a comparison. As a program, it takes the turns of one build of the C core.

    python -E -P turns.py FOLDER [DIRECTORY...]

FOLDER receives a copy of the C core, and the directories replace `sys.path`. The program first prints a line of JSON
that describes the build. It then reads requests, one on each line, and answers each with the time of a turn.

The other build's interpreter runs this file by its path. So it may use only what the last release of pychain has.
"""

import json
import shutil
import sys
import time
from collections.abc import Callable
from functools import partial
from importlib.machinery import PathFinder
from importlib.util import find_spec, module_from_spec, spec_from_file_location
from pathlib import Path

HEADER = bytes(range(80))
SLICES = 3
"""The slices of a turn. One of them is usually undisturbed, and both turns of a pair still meet the same load."""
_CORE = "pychain.native._core"


def take_turn(run_slice: Callable[[], object], slices: int = SLICES) -> int:
    """Repeat a slice of work, and return the nanoseconds of the fastest."""
    slices_ns = []
    for _ in range(slices):
        began_ns = time.perf_counter_ns()
        run_slice()
        slices_ns.append(time.perf_counter_ns() - began_ns)
    return min(slices_ns)


def _load_copy_of_core(folder: str) -> Path:
    """Make `pychain.native` use a new copy of its C core. Returns the folder of the package."""
    package = find_spec("pychain")
    if package is None or package.origin is None:
        sys.exit("pychain is not installed for it")
    root = Path(package.origin).resolve().parent
    core = PathFinder.find_spec(_CORE, [str(root / "native")])
    if core is None or core.origin is None:
        sys.exit(f"the C core is not built in {root}")
    copy = spec_from_file_location(_CORE, shutil.copy(core.origin, folder))
    assert copy is not None
    try:
        sys.modules[_CORE] = module_from_spec(copy)
    except ImportError as error:
        sys.exit(f"a copy of its C core does not load ({error}). If that folder allows no programs, set TMPDIR")
    return root


def _answer(value: object) -> None:
    """Print a line of JSON in a single write, because the reader does not wait for the rest of a line."""
    print(f"{json.dumps(value)}\n", end="", flush=True)


def _serve(folder: str, *directories: str) -> None:
    sys.path[:] = directories or sys.path
    root = _load_copy_of_core(folder)
    from pychain import native

    # An installed copy is meant to be older than the sources in the working directory, so only a clone is checked.
    if (root.parent / "csrc" / "pychain.h").is_file():
        from pychain.system.core_check import find_core_fault

        if fault := find_core_fault():
            sys.exit(str(fault))
    kernels = [name for name in native.kernels() if name.startswith("sha256:")]
    if "sha256:portable" not in kernels:
        sys.exit(f"the C core in {root} fails its self-test")
    _answer({"package": str(root), "kernels": kernels})
    setups_ns: dict[tuple[str, int], int] = {}
    for request in sys.stdin:
        kernel, versions, count = json.loads(request)
        native.use(kernel)  # otherwise each process would choose its own
        # No hash meets a target of 0, so all nonces are tried.
        search: Callable[[int], object] = partial(native.search, HEADER, 0, 0)
        if versions > 1:
            search = partial(native.search_rolling, HEADER, range(versions), 0, 0)
        # The set-up is next to nothing in a miner's long searches, and it depends on the version of Python.
        setup_ns = take_turn(partial(search, 0))
        setup_ns = setups_ns[kernel, versions] = min(setup_ns, setups_ns.get((kernel, versions), setup_ns))
        _answer(max(1, take_turn(partial(search, count)) - setup_ns))


if __name__ == "__main__":
    _serve(*sys.argv[1:])
