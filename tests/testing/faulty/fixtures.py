"""The `conftest.py` of the programs. Each test runs with the buggy program, and with its correct twin."""

import threading
from contextlib import suppress

import pytest
from json_rpc import FAILURES, JsonRpc


@pytest.fixture(params=["buggy", "twin"])
def buggy(request):
    return request.param == "buggy"


@pytest.fixture
def node(pychain_node):
    return pychain_node


@pytest.fixture
def rpc(node):
    return JsonRpc(node.url, node.login)


@pytest.fixture
def in_background(pychain_network):  # the network must end later
    """`in_background(poll)` calls `poll` as a service's main loop does, which ignores a node's errors."""
    stopped, threads = threading.Event(), []

    def loop(poll):
        while not stopped.is_set():
            with suppress(*FAILURES):
                poll()
            stopped.wait(0.05)

    def start(poll):
        threads.append(threading.Thread(target=loop, args=(poll,)))
        threads[-1].start()

    yield start
    stopped.set()
    for thread in threads:
        thread.join()
