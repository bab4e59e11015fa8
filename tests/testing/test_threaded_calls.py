"""Several threads of a test can use a node, also while it restarts."""

from __future__ import annotations

import gc
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from threading import Barrier, BrokenBarrierError

import pytest

from pychain.devnet.processes import NodeProcess
from pychain.testing import network
from pychain.testing.sim_server.world_lock import WorldLock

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
