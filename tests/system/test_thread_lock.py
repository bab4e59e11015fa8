"""A real signal that raises an exception leaves a lock as it has found it."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

import pychain
from tests.daemon.process import TIMEOUT_S

# A process of its own, because pytest-timeout needs this process's timer.
PRELUDE = """
import signal, threading
from pychain.system.thread_lock import Lock

signal.signal(signal.SIGALRM, signal.default_int_handler)

def use_until_interrupted(lock, delay_s):
    try:
        signal.setitimer(signal.ITIMER_REAL, delay_s)
        while True:
            with lock:
                pass
    except KeyboardInterrupt:
        pass
"""
INTERRUPT_A_BUSY_LOOP = """
for attempt in range(300):
    inner = threading.RLock()
    use_until_interrupted(Lock(inner), 1e-4)
    assert not inner.locked(), attempt
"""
INTERRUPT_A_WAIT = """
lock = Lock()
lock.acquire()
use_until_interrupted(lock, 0.01)
assert not lock.acquire(blocking=False), "the waiter has released the holder's lock"
"""
INTERRUPT_A_POOL = """
from pychain.daemon.stopping import Pool

for attempt in range(300):
    pool = Pool(1, "test")
    try:
        signal.setitimer(signal.ITIMER_REAL, 1e-4)
        while True:
            pool.shutdown()
    except KeyboardInterrupt:
        assert pool._shutdown_lock.acquire(blocking=False), attempt
"""


@pytest.mark.parametrize(
    "program", [INTERRUPT_A_BUSY_LOOP, INTERRUPT_A_WAIT, INTERRUPT_A_POOL], ids=["busy", "waiting", "pool"]
)
def test_interrupt_leaves_the_lock_as_it_was(program):
    subprocess.run([sys.executable, "-c", PRELUDE + program], check=True, timeout=TIMEOUT_S)


def test_node_creates_no_plain_lock():
    package = Path(pychain.__path__[0])
    files = [file for folder in ("api", "daemon", "extras", "mining") for file in (package / folder).rglob("*.py")]

    plain = [file for file in files if re.search(r"threading\.Lock\(|from threading import", file.read_text())]

    assert plain == [], "use pychain.system.thread_lock.Lock, which Ctrl-C cannot leave locked"
