"""Tuning of the process's memory for simulations, in which thousands of nodes hold millions of objects.

Few of these objects become cyclic garbage, so the garbage collector is run less often. They are also accessed in random
order, which causes many TLB misses with 4 KB pages. Linux can collapse those into 2 MB huge pages, which saves about a
seventh of the run time with a thousand nodes.
"""

import gc
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

from pychain.system.libc import find_c_function

THRESHOLDS = (50_000, 20, 20)
"""The arguments of `gc.set_threshold`. 50,000 new objects are about 10 MB."""

_MAPS: Final = Path("/proc/self/maps")
_LARGE_PAGE: Final = 2 << 20
MADV_COLLAPSE: Final = 25
"""See madvise(2); since Linux 6.1."""


@contextmanager
def tuned_memory() -> Iterator[None]:
    """Use huge pages and less frequent garbage collection inside this context.

    The thresholds are left unchanged if they are already higher, or if collection is disabled.
    """
    before = gc.get_threshold()
    if is_raised := 0 < before[0] < THRESHOLDS[0]:
        gc.set_threshold(*THRESHOLDS)
    gc.callbacks.append(_on_collection)
    try:
        yield
    finally:
        gc.callbacks.remove(_on_collection)
        if is_raised:  # otherwise `before` may be the raised thresholds of another thread
            gc.set_threshold(*before)


def _on_collection(phase: str, info: dict[str, Any]) -> None:
    """Request huge pages after each garbage collection, since the new objects fill several of them."""
    if phase == "stop":
        join_pages()


def join_pages() -> None:
    """Ask Linux to back this process's heap with huge pages. Does nothing on systems that do not support it."""
    madvise = find_c_function("madvise", "c_void_p", "c_size_t", "c_int")
    if madvise is None or not _MAPS.exists():
        return
    for line in _MAPS.read_text("utf-8", "replace").splitlines():
        span, access, _, _, _, *name = line.split(maxsplit=5)
        start, end = (int(number, 16) for number in span.split("-"))
        # Only private, writable, anonymous mappings that can hold a huge page. A failed call is ignored.
        if access == "rw-p" and name in ([], ["[heap]"]) and end - start >= _LARGE_PAGE:
            madvise(start, end - start, MADV_COLLAPSE)
