"""What the miner and its benchmark need from the C core, beyond the public interface of `pychain.native`."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import NamedTuple

from pychain import native
from pychain.native._errors import PYTHON_KERNEL

if native.compiled:
    from pychain.native import _compiled


class Slice(NamedTuple):
    """The result of `search_slice`."""

    hit: tuple[int, int] | None
    """The first (nonce, version) that meets the target."""
    hashes: int
    helper_cpu_ns: int = 0
    """The CPU time that another thread used for the search."""
    lacked_thread: bool = False
    """Whether the search ran at the caller's priority because no thread could be created."""


def search_slice(
    header: bytes, versions: Sequence[int], target: int, start: int, count: int, stop: native.StopFlag
) -> Slice:
    """Like `native.search_rolling`, but at idle priority, and it may return before it has tried all nonces.

    Only a C thread gets that priority. A Python thread would stall the whole process whenever it lost the CPU while it
    held the GIL, so a search in Python runs at the caller's priority.
    """
    if searches_in_python():
        return Slice(*native.search_rolling(header, versions, target, start, count, stop))
    hit, hashes, cpu_ns = _compiled.search_idle(header, versions, target, start, count, stop)
    return Slice(hit, hashes, cpu_ns or 0, lacked_thread=cpu_ns is None)


def forced_kernel() -> str | None:
    """Returns the SHA-256 kernel or pair that was forced, or None if searches follow the measured rates."""
    return _compiled.SearchSelection.forced if native.compiled else None


def searches_in_python() -> bool:
    """Returns True without the C core, and if the search in Python was forced."""
    return not native.compiled or forced_kernel() == PYTHON_KERNEL


def hashing_kernel() -> str:
    """Returns the name of the kernel for all hashing except searches."""
    forced = forced_kernel()
    return native.kernels()[0] if forced is None or forced == PYTHON_KERNEL else forced.partition("+")[0]


def rolling_kernel() -> str:
    """Returns the name of the kernel that searches with version rolling at present."""
    name, _, rolling = native.kernel.partition(",")[0].partition("+")
    return f"sha256:{rolling}" if rolling else name


@contextmanager
def using_kernel(name: str | None) -> Iterator[None]:
    """Force a kernel of any kind inside the `with` block, and restore the previous choice afterwards.

    With None, it only undoes what the block itself forces.
    """
    forced, signature_kernels = forced_kernel(), native.kernel.split(",")[1:]
    if name is not None:
        native.use(name)
    try:
        yield
    finally:
        for before in signature_kernels:
            native.use(before)
        if native.compiled:
            _compiled.release_hash_kernel()
        if forced is not None:
            native.use(forced)
