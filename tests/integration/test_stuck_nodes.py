"""A node that cannot follow its network says why, blames the right machine, and stops warning when it has recovered."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from pychain.testing import Network, Node, network

HOURS_S = 3 * 3600


@pytest.fixture
def net() -> Iterator[Network]:
    """Three simulated nodes that are all connected to each other."""
    with network(3, topology="full", world="virtual", seed=1) as made:
        made[0].mine(3)
        made.wait_converged()
        yield made


def problem(node: Node) -> str | None:
    found: str | None = node.call("getblockchaininfo")["sync_problem"]
    return found


def warnings(node: Node) -> str:
    found: str = node.call("getblockchaininfo")["warnings"]
    return found


@pytest.mark.parametrize(("shift_s", "words"), [(-HOURS_S, "3 h behind"), (HOURS_S, "3 h ahead of")])
def test_wrong_clock_is_blamed_on_its_own_machine_until_it_is_set(net: Network, shift_s: int, words: str) -> None:
    net[2].clock(shift_s)
    net.sleep(1)
    assert f"this machine's clock is {words} the clocks of 2 peers" in warnings(net[2])
    assert [problem(node) for node in net] == [None, None, "clock"]
    assert warnings(net[0]) == ""
    assert sorted(round(peer["timeoffset"], -1) for peer in net[0].call("getpeerinfo")) == sorted([0, shift_s])
    net[2].clock(0)
    net.sleep(1)
    assert [warnings(node) for node in net] == ["", "", ""]


def test_two_nodes_that_disagree_both_warn_until_either_is_set(net: Network) -> None:
    net[1].kill()
    net[2].clock(HOURS_S)
    net.sleep(120)
    assert "both sides" in warnings(net[0])
    assert "both sides" in warnings(net[2])
    net[2].clock(0)
    net.sleep(1)
    assert warnings(net[0]) == warnings(net[2]) == ""


def test_strangers_that_dial_in_cannot_outvote_the_peers_that_a_node_has_chosen() -> None:
    with network(5, topology=[(0, 1), (1, 2), (1, 3), (1, 4)], world="virtual", seed=1) as net:
        for index in (2, 3, 4):
            net[index].clock(HOURS_S)
        net.sleep(1)
        assert warnings(net[1]) == ""
        net[0].clock(HOURS_S)
        net.sleep(1)
        assert problem(net[1]) == "clock"


def test_small_offset_and_clocks_that_move_together_cause_no_warning(net: Network) -> None:
    net[2].clock(300)
    net.sleep(30)
    assert [warnings(node) for node in net] == ["", "", ""]
    for step in range(1, 400):
        for node in net:
            node.clock(step * HOURS_S)
    net.sleep(30)
    assert [warnings(node) for node in net] == ["", "", ""]
    assert [peer["misbehaviour"] for peer in net[0].call("getpeerinfo")] == [0, 0]


def test_mock_time_causes_no_warning_on_any_node(net: Network) -> None:
    net[1].kill()
    net[2].call("setmocktime", net[2].call("getblockchaininfo")["time"] + 10 * HOURS_S)
    net[2].mine(1)
    net.sleep(120)
    assert warnings(net[0]) == warnings(net[2]) == ""
    net[0].restart()  # now the mock time is in a hello
    net.sleep(120)
    assert net[0].call("getconnectioncount") == 1
    assert warnings(net[0]) == warnings(net[2]) == ""


def test_slow_node_reports_refused_blocks_and_catches_up_when_its_clock_is_set(net: Network) -> None:
    net[2].clock(-3 * HOURS_S)
    net[0].mine(5)
    net.sleep(600)
    info = net[2].call("getblockchaininfo")
    assert "refused as too new" in info["warnings"]
    assert (info["blocks"], info["initialblockdownload"]) == (3, False)
    net[2].clock(0)
    net.sleep(2)
    assert (net[2].tip.height, warnings(net[2])) == (8, "")


def test_blocks_of_a_fast_miner_are_blamed_on_its_clock(net: Network) -> None:
    net[2].clock(3 * HOURS_S)
    net[2].mine(1)
    net.sleep(5)
    assert "the sender's clock is wrong" in warnings(net[0])
    assert problem(net[0]) is None
    net.sleep(700)
    net[0].mine(2)
    net.sleep(5)
    assert warnings(net[0]) == ""


@pytest.mark.parametrize(("depth", "expected"), [(5, None), (6, "reorganisation")])
def test_deep_reorganisation_is_reported(net: Network, depth: int, expected: str | None) -> None:
    net[0].call("dev_reorg", 1)
    net[0].mine(depth)
    net.wait_converged()
    net[0].call("dev_reorg", depth)
    net.wait_converged()
    assert problem(net[1]) == expected
    assert (f"replaced {depth} blocks" in warnings(net[1])) == (expected is not None)


def test_blocks_that_the_operator_invalidates_are_no_deep_reorganisation(net: Network) -> None:
    net[0].mine(10)
    net[0].call("invalidateblock", net[0].call("getblockhash", 2))
    assert warnings(net[0]) == ""
