"""A test's result does not depend on earlier tests, on other test runs, or on what the test does to its process."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing

import pytest

from pychain.testing import Network
from pychain.testing.session import Session


@pytest.fixture(scope="module")
def session() -> Iterator[Session]:
    """A pool whose nodes each test of this file uses twice."""
    with closing(Session()) as pool:
        yield pool


def count_manual_peers(net: Network) -> list[int]:
    return [len(node.call("getaddednodeinfo")) for node in net]


def test_restart_does_not_dial_the_links_of_an_earlier_test(session: Session) -> None:
    session.network(3, topology="mesh").close()
    with session.network(3, topology="line") as net:
        net[2].restart()
        net.heal()
        assert count_manual_peers(net) == [0, 1, 1]
        net.wait(lambda: [node.call("getconnectioncount") for node in net] == [1, 2, 1])


@pytest.mark.wide
def test_reused_nodes_forget_the_peers_that_a_test_added_or_removed(session: Session) -> None:
    with session.network(3, topology="line") as used:
        (own,) = used[0].call("getnetworkinfo")["localaddresses"]
        used[2].call("addnode", f"{own['address']}:{own['port']}", "add")
        used[1].call("addnode", used[1].call("getaddednodeinfo")[0]["addednode"], "remove")
    with session.network(3, topology="line") as net:
        assert count_manual_peers(net) == [0, 1, 1]
        assert [node.call("getconnectioncount") for node in net] == [1, 2, 1]


@pytest.mark.wide
def test_reused_node_has_no_log_lines_of_an_earlier_test(session: Session) -> None:
    with session.network(1) as used:
        used[0].mine()
        used[0].reorg(depth=1)
        used.wait(lambda: "reorganised" in used[0].log)
    with session.network(1) as net:
        assert net[0].log
        assert "reorganised" not in net[0].log
