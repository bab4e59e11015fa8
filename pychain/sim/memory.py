"""The memory of the process while a simulation runs: thousands of nodes keep millions of objects.

Hardly any of them end in a cycle, which is all that a garbage collection could free, so collections are rarer. And
events touch them in no order, so with pages of 4 KB the processor often waits for the address of the next one: Linux
joins them to pages of 2 MB on request, which saves a world of a thousand nodes about a seventh of the time.
"""

from __future__ import annotations

import ctypes
import gc
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

THRESHOLDS = (50_000, 20, 20)
"""For `gc.set_threshold`. At most so many new objects wait for a collection, some 10 MB of them."""

_MAPS: Final = Path("/proc/self/maps")
_LARGE_PAGE: Final = 2 << 20
MADV_COLLAPSE: Final = 25
"""See madvise(2); since Linux 6.1."""


@contextmanager
def tuned_memory() -> Iterator[None]:
    """Collect more rarely in this context, unless the caller does so already or not at all, and use large pages."""
    before = gc.get_threshold()
    if 0 < before[0] < THRESHOLDS[0]:
        gc.set_threshold(*THRESHOLDS)
    gc.callbacks.append(_collected)
    try:
        yield
    finally:
        gc.callbacks.remove(_collected)
        gc.set_threshold(*before)


def _collected(phase: str, info: dict[str, Any]) -> None:
    """Join pages after each collection: the new objects fill several large ones."""
    if phase == "stop":
        join_pages()


def join_pages() -> None:
    """Ask for large pages where this process keeps its objects. Where the system has none, nothing changes."""
    if not _MAPS.exists():
        return
    madvise = ctypes.CDLL(None).madvise
    madvise.argtypes = [ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int]
    for line in _MAPS.read_text("utf-8", "replace").splitlines():
        span, access, _, _, _, *name = line.split(maxsplit=5)
        start, end = (int(number, 16) for number in span.split("-"))
        if access == "rw-p" and name in ([], ["[heap]"]) and end - start >= _LARGE_PAGE:
            madvise(start, end - start, MADV_COLLAPSE)
