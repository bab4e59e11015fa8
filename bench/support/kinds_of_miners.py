"""The miners of `miner_kinds.py` and `miner_rates.py`, which copy this file beside the guide's C miner."""

import multiprocessing
import os
import struct
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from functools import cache, partial
from pathlib import Path
from typing import Any

from in_c import search

type Result = tuple[int | None, int]

WORKERS = os.process_cpu_count() or 1
GENESIS_NONCE = 2_083_236_893
UNREACHABLE_TARGET = 2**210
"""An imitated device finds nothing for a lower target. The hash of Bitcoin's genesis block is higher."""


@cache
def load_with_cffi() -> Any:
    from cffi import FFI

    ffi = FFI()
    ffi.cdef("int64_t scan(const uint32_t *, const uint8_t *, int64_t, int64_t);")
    return ffi.dlopen(str(Path(__file__).with_name("libscan.so")))


def with_cffi(header: bytes, target: int, start: int, count: int) -> Result:
    nonce = load_with_cffi().scan(struct.unpack(">20I", header), target.to_bytes(32), start, count)
    return (None, count) if nonce < 0 else (nonce, nonce - start + 1)


@cache
def compile_with_numba() -> Callable[..., int]:
    """Returns a loop that numba has compiled. It calls the guide's library for each nonce."""
    from ctypes import CDLL, c_int64, c_void_p

    import numba

    scan = CDLL(Path(__file__).with_name("libscan.so")).scan
    scan.argtypes, scan.restype = [c_void_p, c_void_p, c_int64, c_int64], c_int64

    @numba.njit
    def loop(words: Any, target: Any, start: int, count: int) -> int:
        for nonce in range(start, start + count):
            if scan(words.ctypes.data, target.ctypes.data, nonce, 1) >= 0:
                return nonce
        return -1

    return loop


def with_numba(header: bytes, target: int, start: int, count: int) -> Result:
    import numpy

    words = numpy.frombuffer(header, ">u4").astype(numpy.uint32)
    nonce = compile_with_numba()(words, numpy.frombuffer(target.to_bytes(32), numpy.uint8), start, count)
    return (None, count) if nonce < 0 else (nonce, nonce - start + 1)


def search_part(header: bytes, target: int, part: range) -> int | None:
    return search(header, target, part.start, len(part))[0]


def split(spread: Callable[..., Iterable[int | None]], header: bytes, target: int, start: int, count: int) -> Result:
    """Give each worker an equal part of the range. `spread` is a pool's `map`."""
    size = -(-count // WORKERS)
    parts = [range(first, min(first + size, start + count)) for first in range(start, start + count, size)]
    found = [nonce for nonce in spread(partial(search_part, header, target), parts) if nonce is not None]
    return min(found, default=None), count


def with_threads(header: bytes, target: int, start: int, count: int) -> Result:
    with ThreadPoolExecutor(WORKERS) as pool:
        return split(pool.map, header, target, start, count)


@cache
def keep_pool() -> ProcessPoolExecutor:
    return ProcessPoolExecutor(WORKERS)


def with_kept_pool(header: bytes, target: int, start: int, count: int) -> Result:
    return split(keep_pool().map, header, target, start, count)


def with_new_pool(header: bytes, target: int, start: int, count: int) -> Result:
    with multiprocessing.Pool(WORKERS) as pool:
        return split(pool.map, header, target, start, count)


def with_short_path(header: bytes, target: int, start: int, count: int) -> Result:
    return (search if count < 50_000 else with_kept_pool)(header, target, start, count)


def imitate_device(launch_s: float, rate: float, header: bytes, target: int, start: int, count: int) -> Result:
    """Takes the time of a device. It knows the answers to the benchmark's long searches, and computes the others."""
    end = time.perf_counter() + launch_s + count / rate
    if target < UNREACHABLE_TARGET:
        skipped = count
    else:
        skipped = GENESIS_NONCE - start if start < GENESIS_NONCE < start + count else 0
    nonce, _ = search(header, target, start + skipped, count - skipped)
    time.sleep(max(0, end - time.perf_counter()))
    return nonce, count


with_device = partial(imitate_device, 0.001, 2e9)
with_dear_device = partial(imitate_device, 0.03, 8e9)
