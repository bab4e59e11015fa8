"""The parts of a devnet: topology, process identity, the record, keys, and the view."""

from __future__ import annotations

import asyncio
import os
import signal
import socket
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import lmdb
import pytest
from hypothesis import given
from hypothesis import strategies as st

from pychain.chain.spec import packaged_spec
from pychain.client import Endpoint
from pychain.consensus.subsidy import supply_at
from pychain.devnet import stores
from pychain.devnet.audit import audit, wait_for_agreement
from pychain.devnet.directory import clear, running_nodes, stop_devnet
from pychain.devnet.errors import DevnetError
from pychain.devnet.identity import Identity, identify
from pychain.devnet.keys import node_address, node_key
from pychain.devnet.network import MAX_NODES, Plan
from pychain.devnet.observer import NetworkSnapshot
from pychain.devnet.ports import Ports
from pychain.devnet.processes import NodeProcess
from pychain.devnet.record import NodeRecord, Record, change_record, read_record, write_record
from pychain.devnet.topology import Links, named_links
from pychain.wallet.keys import dev_key
from tests.devnet.pictures import state

SPEC = packaged_spec("race")

# --- topology


def reachable(links: Links) -> set[int]:
    found, frontier = {0}, [0]
    while frontier:
        node = frontier.pop()
        for other in {b if a == node else a for a, b in links if node in (a, b)} - found:
            found.add(other)
            frontier.append(other)
    return found


@pytest.mark.parametrize("name", ["line", "ring", "star", "mesh", "random:3"])
@given(count=st.integers(1, 20))
def test_every_topology_connects_all_nodes_once(name: str, count: int) -> None:
    links = named_links(name, count)
    assert reachable(links) == set(range(count))
    assert all(0 <= one < other < count for one, other in links)
    assert len(set(links)) == len(links)


def test_topologies_have_their_shapes() -> None:
    assert named_links("line", 4) == ((0, 1), (1, 2), (2, 3))
    assert named_links("ring", 4) == ((0, 1), (0, 3), (1, 2), (2, 3))
    assert named_links("ring", 2) == ((0, 1),)
    assert named_links("star", 4) == ((0, 1), (0, 2), (0, 3))
    assert len(named_links("mesh", 5)) == 10
    assert len(named_links("random:4", 50)) == 100
    assert named_links("apart", 5) == ()


# --- ports


@pytest.mark.linux("holding a port for another process")
def test_a_port_is_held_for_whoever_knows_it() -> None:
    ports = Ports()
    first, *others = ports.of(0)
    assert len({first, *others, *ports.of(1)}) == 6
    for _ in range(2):
        with socket.create_server(("127.0.0.1", int(first))):  # a node, and the same restarted
            assert ports.of(0) == [first, *others]
    ports.close()
    assert ports.descriptors == []


# --- whose process it is


def test_a_process_is_known_again_and_no_other_is_taken_for_it() -> None:
    with subprocess.Popen([sys.executable, "-c", "input()"], stdin=subprocess.PIPE) as child:
        identity = identify(child.pid)
        assert identity is not None
        assert identity.is_running
        assert identity == identify(child.pid) != identify(os.getpid())
        stranger = Identity(child.pid, "at another time")
        assert not stranger.is_running
        assert not stranger.send(signal.SIGKILL)
        assert child.poll() is None, "the process that has the number now was left alone"
        assert identity.send(signal.SIGKILL)
        give_up = time.monotonic() + 60
        while identity.is_running:
            assert time.monotonic() < give_up, "a process that nobody has collected yet counts as running"
            time.sleep(0.01)
    assert identify(child.pid) is None


@pytest.mark.needs("ps")
def test_ps_gives_the_same_identity_in_any_time_zone(monkeypatch: pytest.MonkeyPatch) -> None:
    """Systems without /proc ask `ps`."""
    monkeypatch.setattr(sys, "platform", "darwin")
    monkeypatch.setenv("TZ", "CET-1")
    identity = identify(os.getpid())
    monkeypatch.setenv("TZ", "EST5")
    assert identity is not None
    assert identity.is_running


def test_stores_are_opened_once_before_they_are_removed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Where LMDB locks with named semaphores, only its close removes them. A damaged store is removed too."""
    devnet = tmp_path / "devnet"
    devnet.mkdir()
    for name in ("sound", "damaged"):
        lmdb.open(str(devnet / name)).close()
    (devnet / "damaged" / "data.mdb").write_bytes(b"no store")
    monkeypatch.setattr(stores, "USES_SEMAPHORES", True)
    monkeypatch.setattr(lmdb, "open", opened := Mock(wraps=lmdb.open))
    stores.remove_stores(devnet)
    assert sorted(Path(call.args[0]).name for call in opened.call_args_list) == ["damaged", "sound"]
    assert not devnet.exists()


# --- the record


def test_a_record_is_read_as_it_was_written(tmp_path: Path) -> None:
    record = Record("race", "line", [NodeRecord("node0", Identity(7, "then")), NodeRecord("node1")])
    write_record(tmp_path / "devnet", record)
    assert read_record(tmp_path / "devnet") == record
    assert read_record(tmp_path) is None
    assert [path.name for path in (tmp_path / "devnet").iterdir()] == ["devnet.json"]


@given(data=st.binary(max_size=200))
def test_a_file_that_is_no_record_is_one_clear_error(tmp_path_factory: pytest.TempPathFactory, data: bytes) -> None:
    directory = tmp_path_factory.mktemp("record")
    (directory / "devnet.json").write_bytes(data)
    with pytest.raises(DevnetError, match="not the record of a devnet"):
        read_record(directory)


def test_several_shells_may_change_a_record_at_once(tmp_path: Path) -> None:
    write_record(tmp_path, Record("race", "line", [NodeRecord(f"node{index}") for index in range(4)]))

    def restart_often(index: int) -> None:
        for number in range(20):
            change_record(tmp_path, partial(Record.with_node, index=index, process=Identity(number, "now")))

    with ThreadPoolExecutor() as shells:
        list(shells.map(restart_often, range(4)))
    record = read_record(tmp_path)
    assert record is not None
    assert [node.process for node in record.nodes] == [Identity(19, "now")] * 4


def test_processes_of_a_record_that_are_not_ours_any_more_are_left_alone(tmp_path: Path) -> None:
    """The process id of an ended node was given to this test itself."""
    write_record(tmp_path, Record("race", "line", [NodeRecord("node0", Identity(os.getpid(), "at another time"))]))
    assert running_nodes(tmp_path) == []
    assert asyncio.run(stop_devnet(tmp_path)) == 0


def test_clearing_removes_what_a_devnet_left_and_nothing_else(tmp_path: Path) -> None:
    (tmp_path / "node0").mkdir()
    (tmp_path / "photos").mkdir()
    outside = tmp_path.parent / f"{tmp_path.name}-outside"
    outside.mkdir()
    clear(tmp_path)
    assert (tmp_path / "node0").exists(), "no record, no devnet"
    nodes = [NodeRecord("node0"), NodeRecord(f"../{outside.name}"), NodeRecord(str(outside))]
    write_record(tmp_path, Record("race", "line", nodes))
    clear(tmp_path)
    assert not (tmp_path / "node0").exists()
    assert (tmp_path / "photos").exists()
    assert outside.exists()


def test_without_a_devnet_there_is_nothing_to_take_down(tmp_path: Path) -> None:
    with pytest.raises(DevnetError, match="there is no devnet in"):
        asyncio.run(stop_devnet(tmp_path))


# --- plans and processes


@pytest.mark.parametrize("count", [0, -1, MAX_NODES + 1])
def test_a_devnet_has_a_bounded_number_of_nodes(tmp_path: Path, count: int) -> None:
    with pytest.raises(DevnetError, match=f"1 to {MAX_NODES} nodes, not {count}"):
        Plan(tmp_path, "race", SPEC, count)


def test_a_devnet_stays_where_it_was_planned(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Its processes have other working directories."""
    monkeypatch.chdir(tmp_path)
    assert Plan(Path("net"), "race", SPEC, 1).directory == tmp_path / "net"


def test_a_node_that_does_not_start_says_why(tmp_path: Path) -> None:
    async def run() -> None:
        process = NodeProcess.start(tmp_path / "node", "nowhere", [])
        with pytest.raises(DevnetError, match="network 'nowhere' is unknown"):
            await process.ready()

    asyncio.run(run())


def test_every_node_has_a_key_of_its_own() -> None:
    keys = [node_key(index).public_key for index in range(MAX_NODES)]
    assert len(set(keys)) == MAX_NODES
    assert keys[:10] == [dev_key(index).public_key for index in range(10)]
    assert node_address(SPEC, 0).startswith("rpyc1")


# --- the end of a race


class Script:
    """A devnet of one node, with an observer that sees the next of these tips at each poll."""

    def __init__(self, *tips: str) -> None:
        self.looks = iter(tips)
        self.calls: list[str] = []
        self.plan = Plan(Path(), "race", SPEC, 1)
        self.nodes = [SimpleNamespace(index=0, is_awake=True, absence=lambda: None)]

    async def rest(self) -> None:
        self.calls.append("rest")

    async def mine(self, indexes: list[int]) -> None:
        self.calls.append("mine")

    async def poll(self) -> NetworkSnapshot:
        tip = next(self.looks)
        return NetworkSnapshot((state(0, 1, tip),), "agree", ((tip, (0,)),), (), {})


def test_an_agreement_has_to_last(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("pychain.devnet.audit.POLL_S", 0)
    script = Script("a", "b", "b")
    picture = asyncio.run(wait_for_agreement(script, script, 60))  # type: ignore[arg-type]  # as much of both as is needed
    assert picture.tips == (("b", (0,)),)
    assert list(script.looks) == []
    assert script.calls == ["rest"]


class Ledger:
    """A node whose chain grows by a block at some of its answers, each with a reward to the first key."""

    def __init__(self, growing: set[int] | None = None) -> None:
        self.height = 50
        self.answers = 0
        self.growing = growing
        self.endpoint = Endpoint("127.0.0.1", 1)

    def _answer(self) -> None:
        self.answers += 1
        self.height += self.growing is None or self.answers in self.growing

    async def chain_info(self) -> Any:
        self._answer()
        return SimpleNamespace(blocks=self.height, bestblockhash=f"{self.height}")

    async def account(self, address: str) -> Any:
        self._answer()
        return SimpleNamespace(balance=0, immature=supply_at(SPEC, self.height))

    async def call(self, method: str, *, result: type) -> str:
        self._answer()
        return f"{self.height}"


def audited(ledger: Ledger) -> int:
    net = SimpleNamespace(
        plan=Plan(Path(), "race", SPEC, 1), nodes=[SimpleNamespace(index=0, client=ledger, is_awake=True)]
    )
    return asyncio.run(audit(net))  # type: ignore[arg-type]


def test_accounts_are_read_under_one_tip() -> None:
    """A block comes between the height and the balances, then one between the balances and the end."""
    assert audited(Ledger(growing={2, 6})) == supply_at(SPEC, 52)


def test_accounts_that_never_stand_still_are_an_error() -> None:
    with pytest.raises(DevnetError, match="still connects blocks"):
        audited(Ledger())
