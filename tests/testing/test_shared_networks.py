"""Nothing that a test does to a shared network reaches the next test, if a fixture reverts the network between them."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from pychain.testing import Network, RpcError, network
from tests.testing.runtimes import in_both_runtimes
from tests.testing.test_late_requests import open_request, sign_payment
from tests.testing.test_late_verdicts import list_failures

type MakeNetwork = Callable[..., Network]

CHANGES = [
    "net[0].call('dev_automine', 'transaction')",
    "net[0].call('dev_automine', 0.01, shop); net.sleep(0.05)",
    "net[1].call('dev_automine', 'off')",
    "net[0].call('setmining', shop)",
    "net.disconnect(0, 1)",
    "net.connect(0, 2)",
    "net[1].call('addnode', net[1].call('getaddednodeinfo')[0]['addednode'], 'remove')",
    "net[2].call('addnode', '{address}:{port}'.format(**net[0].call('getnetworkinfo')['localaddresses'][0]), 'add')",
    "net[0].call('setban', '127.0.0.0/8', 'add')",
    "net[0].call('setban', '192.0.2.1', 'add', 10); net.advance(20)",
    "net[2].call('clearbanned')",
    "net[1].call('setnetworkactive', False)",
]


def describe(net: Network) -> list[Any]:
    return [
        (
            node.tip,
            node.call("getrawmempool"),
            node.call("dev_automine"),
            node.call("getmininginfo").get("miningaddress"),
            node.call("getnetworkinfo")["addednodes"],
            [(ban["address"], ban["banned_until"]) for ban in node.call("listbanned")],
        )
        for node in net
    ]


@in_both_runtimes
@pytest.mark.usefixtures("_world")
def test_revert_restores_mining_links_and_bans(pychain_network: MakeNetwork) -> None:
    net = pychain_network(3, topology="line")
    net[1].call("dev_automine", 100_000)
    net[2].call("setban", "192.0.2.0/24", "add", 3_600)
    net[0].wallet(0).send(net[0].wallet("shop"), 500)  # a miner that stops too late would mine it
    net.wait_converged(mempools=True)
    expected = describe(net)

    for change in CHANGES:
        before = net.snapshot()
        exec(change, {"net": net, "shop": net[0].wallet("shop").address})
        net.revert(before)

        net.wait(lambda: [node.call("getconnectioncount") for node in net] == [1, 2, 1], what=change)
        assert describe(net) == expected, change


@in_both_runtimes
@pytest.mark.usefixtures("_world")
def test_link_that_revert_restores_stays_cut_during_a_partition(pychain_network: MakeNetwork) -> None:
    net = pychain_network(2)
    before = net.snapshot()
    net.disconnect(0, 1)
    net.partition([0], reset=True)

    net.revert(before)

    net[0].mine()
    net.sleep(0.3)
    assert net[1].tip.height == 0
    net.heal()
    net.wait_converged()


def test_node_that_was_offline_at_the_snapshot_stays_offline() -> None:
    with network(2, world="virtual") as net:
        net[1].call("setnetworkactive", False)
        before = net.snapshot()
        net[1].call("setnetworkactive", True)

        net.revert(before)

        assert [node.call("getnetworkinfo")["networkactive"] for node in net] == [True, False]


def test_failed_revert_keeps_the_mining() -> None:
    with network(1, world="virtual") as net:
        before = net.snapshot()
        net[0].mine(20)
        net[0].call("dev_automine", "transaction")
        assert net.simulation is not None
        net.simulation.hosts["node0"].store.prune(10, 0)

        with pytest.raises(RpcError):
            net.revert(before)

        assert net[0].call("dev_automine")["mode"] == "transaction"


@in_both_runtimes
@pytest.mark.usefixtures("_world")
def test_delayed_request_does_not_arrive_after_a_revert(pychain_network: MakeNetwork) -> None:
    (node,) = pychain_network(1)
    before = node.snapshot()
    node.misbehave(latency_ms=1_000)

    with open_request(node, "sendrawtransaction", sign_payment(node)) as connection:
        node.revert(before)
        connection.getresponse()

    assert node.call("getrawmempool") == []


SHARED = """
import pytest

@pytest.fixture(scope="module")
def shared(pychain_shared_network):
    with pychain_shared_network(2, closed=True) as net:
        yield net

@pytest.fixture
def net(shared):
    before = shared.snapshot()
    yield shared
    shared.revert(before)

def test_sets_faults_by_a_call(net):
    net[0].call("dev_misbehave", 1)

def test_meets_no_faults(net):
    assert not net[0].call("dev_misbehave")["replaced_unused"]

def test_revokes(net):
    net.revoke(1)

def test_revokes_on_its_own_network(pychain_network):
    net = pychain_network(2, closed=True)
    before = net.snapshot()
    net.revoke(1)
    net.revert(before)
"""


def test_faults_end_with_their_test_and_a_revocation_fails_it(tmp_path: Path) -> None:
    assert list_failures(tmp_path, SHARED, "--pychain-world=virtual") == {"revokes"}
