"""Several threads of a test can use a node, also while it restarts."""

import gc
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import count
from threading import Barrier, BrokenBarrierError

import pytest

from pychain.devnet.processes import NodeProcess
from pychain.testing import network
from pychain.testing.sim_server.world_lock import WorldLock
from tests.support.waiting import wait_until

THREADS = 3


def test_first_calls_at_the_same_time_leave_no_socket_open(monkeypatch, recwarn):
    together, endpoint = Barrier(THREADS, timeout=60), NodeProcess.endpoint

    def endpoint_for_all_at_once(process):
        together.wait()
        return endpoint(process)

    with network(1, world="real") as net, monkeypatch.context() as patch, ThreadPoolExecutor(THREADS) as pool:
        patch.setattr(NodeProcess, "endpoint", endpoint_for_all_at_once)
        assert list(pool.map(net[0].call, ["getblockcount"] * THREADS)) == [0] * THREADS
    gc.collect()

    assert [str(warning.message) for warning in recwarn] == []


@pytest.mark.wide
def test_call_during_a_restart_does_not_spoil_later_calls(monkeypatch, recwarn):
    with network(1, world="real") as net:
        stop = NodeProcess.stop

        async def call_and_stop(process):
            net[0].call("getblockcount")
            await stop(process)

        with monkeypatch.context() as patch:
            patch.setattr(NodeProcess, "stop", call_and_stop)
            net[0].restart()
        assert net[0].call("getblockcount") == 0
    gc.collect()

    assert [str(warning.message) for warning in recwarn] == []


def test_first_reads_of_a_simulated_url_at_the_same_time_agree(monkeypatch):
    together, follow = Barrier(THREADS, timeout=0.2), WorldLock.follow_real_time

    def follow_for_all_at_once(lock):
        with suppress(BrokenBarrierError):  # only one thread should get here
            together.wait()
        follow(lock)

    monkeypatch.setattr(WorldLock, "follow_real_time", follow_for_all_at_once)
    with network(1, world="virtual") as net, ThreadPoolExecutor(THREADS) as pool:
        assert set(pool.map(lambda _: net[0].url, range(THREADS))) == {net[0].url}


def _is_interrupted(action, place: int) -> bool:
    """Run `action` with Ctrl-C at one place of the locking code. Returns False if the action has fewer places.

    Python handles a signal when a function begins, and when a C function returns. The `__enter__` that a `with`
    statement calls is left out, because Python 3.14 handles a signal there, which can leave any lock taken.
    """
    places = count()

    def interrupt(frame, event, function):
        calls_enter_by_name = "__enter__" in frame.f_code.co_names  # a `with` statement does not
        if event == "c_return" and function.__name__ == "__enter__" and not calls_enter_by_name:
            return
        is_locking = frame.f_globals["__name__"] in (WorldLock.__module__, "threading", "contextlib")
        if is_locking and event in ("call", "c_return") and next(places) == place:
            raise KeyboardInterrupt

    try:
        sys.setprofile(interrupt)
        action()
    except KeyboardInterrupt:
        return True
    finally:
        sys.setprofile(None)
    return False


def test_interrupt_at_any_place_frees_the_simulation_and_keeps_its_clock_running():
    with network(1, world="virtual") as net:
        assert net[0].url
        lock = net._runtime._lock._inner
        for place in count():
            if not _is_interrupted(lambda: net.sleep(0.001), place):
                break
            if lock._is_owned():
                lock._release_save()  # or closing the network would hang
                pytest.fail(f"the interrupt at place {place} left the lock taken")
            wait_until(lambda before_s=net.now_s: net.now_s > before_s)

    assert place > 10


@pytest.mark.parametrize("world", ["virtual", pytest.param("real", marks=pytest.mark.wide)])
def test_threads_add_and_restart_nodes_together(world):
    together = Barrier(THREADS, timeout=60)

    def join(net):
        together.wait()
        node = net.add_node()
        net.connect(0, node)
        node.restart()
        return node.index

    with network(1, world=world) as net, ThreadPoolExecutor(THREADS) as pool:
        assert sorted(pool.map(join, [net] * THREADS)) == [1, 2, 3]
        net[0].mine()
        net.wait_converged()
        assert [node.tip.height for node in net] == [1] * len(net)
