"""Tuning of the Python interpreter for a node: GIL switch interval, garbage collection, thread stacks and heaps.

All Python threads have the same priority. On a busy machine, a thread of lower priority could lose the CPU while it
holds the GIL, and the event loop would wait with it.
"""

import gc
import sys
import threading

from msgspec import Struct

from pychain.system.libc import find_c_function

GC_THRESHOLDS = (5_000, 20, 20)
"""The arguments of `gc.set_threshold`.

A block has thousands of objects without cycles, which Python's default threshold of 2,000 would scan again and again.
"""


THREAD_STACK_BYTES = 2 << 20
"""The stack size of new threads.

The default is the main thread's limit, which can be gigabytes, and then no thread can start under a limit on address
space.
"""
_M_ARENA_MAX = -8
"""The parameter of glibc's `mallopt` for the number of heaps."""


class ThreadTuning(Struct, frozen=True):
    """How a process divides CPU time between its event loop and its workers.

    switch_interval_s: how long a thread may hold the GIL while another waits for it.
    """

    switch_interval_s: float

    def apply(self) -> None:
        """Set the process's GIL switch interval, garbage collection thresholds, thread stack size and heaps."""
        sys.setswitchinterval(self.switch_interval_s)
        gc.freeze()  # loaded modules are never garbage, so collections can skip them
        gc.set_threshold(*GC_THRESHOLDS)
        threading.stack_size(THREAD_STACK_BYTES)
        _share_one_heap()


def _share_one_heap() -> None:
    """Keep glibc from giving each thread a heap, whose freed memory no other thread can use.

    Each such heap also reserves 64 MiB of address space. Threads hardly wait for the one heap, because Python allocates
    under the GIL, and a verifying thread of the C core allocates only once for a whole batch of signatures.
    """
    if mallopt := find_c_function("mallopt", "c_int", "c_int"):  # other C libraries have no such heaps
        mallopt(_M_ARENA_MAX, 1)


DAEMON_TUNING = ThreadTuning(switch_interval_s=0.0005)
"""The tuning of a daemon, which favours low latency for peers and API clients.

Each time the event loop wakes up, it waits one switch interval for every worker that runs Python code. With two such
workers, p99 ping latency is 145 ms at Python's default of 5 ms, and 12 ms at this value.
"""

BATCH_TUNING = ThreadTuning(switch_interval_s=0.005)
"""The tuning of batch commands, which favours throughput. It imports a chain of empty blocks about 10% faster."""
