"""Loads and checks a user's search function as the benchmark does, and then calls it for the parent process."""

import faulthandler
import gc
import os
import signal
from contextlib import suppress
from itertools import count
from multiprocessing.connection import Connection
from typing import Any

from pychain.base.errors import ConfigError
from pychain.base.time import NS
from pychain.cli.bench.miner_loading import load_miners
from pychain.cli.bench.miners import Call, Miner
from pychain.cli.bench.slices import Slice

CALL_NS = NS // 10
"""The usual duration of a call. A new tip waits for the running call, and each call costs a message and its answer."""
CALLS_PER_CHECK = 200
"""A function that has stopped hashing would only seem unlucky, so it is checked again after this many calls."""


def serve(name: str, connection_descriptor: int, crash_descriptor: int) -> None:
    """Answer the parent's requests, until it sends SIGINT or ends, or the function fails."""
    for descriptor in (connection_descriptor, crash_descriptor):
        os.set_inheritable(descriptor, False)
    faulthandler.enable(crash_descriptor)
    connection: Connection[Any, Any] = Connection(connection_descriptor)
    with suppress(KeyboardInterrupt, EOFError, ConnectionError):
        try:
            signal.signal(signal.SIGINT, signal.default_int_handler)
            with load_miners([name]) as miners:
                _answer_requests(miners[name], connection)
        except ConfigError as error:
            signal.signal(signal.SIGINT, signal.SIG_IGN)  # the parent's SIGINT must not interrupt the exit handlers
            connection.send(str(error))
        finally:
            gc.freeze()  # as in the benchmark, because collecting a pool that was left open prints a traceback


def choose_call_nonces(timed: Slice) -> int:
    """Returns the nonces of each call. They never change, because a compiler may run once for each new count."""
    # The cost of a call is up to 5% of a slice that has a quarter. Any other slice is as long as a call need be.
    shortest_ns = 2 * timed.duration_ns if timed.quarter else timed.duration_ns
    return timed.lengthen(max(CALL_NS, shortest_ns)).nonces


def _answer_requests(miner: Miner, connection: Connection[Any, Any]) -> None:
    nonces = choose_call_nonces(miner.slice)
    with miner.activate():
        miner.check_whole_range(nonces)
        connection.send(nonces)
        for calls in count(1):
            header, target, start = connection.recv()
            connection.send(miner.search(Call(header, target, start, nonces)))
            if calls % CALLS_PER_CHECK == 0:
                miner.check_whole_range(nonces)
