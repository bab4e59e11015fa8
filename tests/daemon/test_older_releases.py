"""Nodes of earlier releases, run from this repository's history, together with a current node."""

from __future__ import annotations

import itertools
import os
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from pychain.chain.address import encode_address
from pychain.chain.spec import packaged_spec
from pychain.client import Client
from pychain.devnet.network import _add_link
from pychain.wallet.keys import dev_key
from pychain.wallet.payment import Payment, sign_transfer
from tests.api.visitor import ADMIN, SPEC, transfer
from tests.conftest import Run
from tests.daemon.process import Daemon, DaemonProcess, daemon_command
from tests.node.test_subprotocols import CHAT_FILE
from tests.support.ports import reserve_port
from tests.support.releases import extract_release

RELEASE_0_1, RELEASE_0_2 = "0.1", "0.2"
PRELUDE = """
import os
sys.path.insert(0, os.environ["PYTHONPATH"])  # before the working directory
settings = json.loads(sys.argv[1])
del settings["allow_slow"]  # 0.1 does not know this setting, and no release needs it on this network
sys.argv[1] = json.dumps(settings)
import pychain.daemon.daemon
if "run" in vars(pychain.daemon.daemon):  # releases before 0.8 have it there
    sys.modules["pychain.daemon.process"] = pychain.daemon.daemon
"""

Start = Callable[..., DaemonProcess]


@pytest.fixture
def start(tmp_path_factory: pytest.TempPathFactory, tmp_path: Path) -> Any:
    """Returns a function that starts a node of a release, or a current node, on a directory with the given name."""
    with ExitStack() as stack:

        def run(name: str, release: str | None = None, network: str = "dev", **flags: Any) -> DaemonProcess:
            datadir = tmp_path / name
            if release is None:
                return stack.enter_context(Daemon(datadir, network=network, **flags)).wait_ready()
            # Only an environment that differs from this process's prevents a warm start with today's code.
            environment = os.environ | {"PYTHONPATH": str(extract_release(release, tmp_path_factory))}
            command = daemon_command(datadir, PRELUDE, network=network, **flags)
            return stack.enter_context(DaemonProcess(datadir, command, env=environment)).wait_ready()

        yield run


@pytest.mark.wide
@pytest.mark.parametrize("old_dials", [True, False])
def test_release_0_2_exchanges_blocks_with_the_current_version(start: Start, old_dials: bool) -> None:
    first = start("first", RELEASE_0_2 if not old_dials else None)
    second = start("second", RELEASE_0_2 if old_dials else None, connect=[first.p2p])
    address = "dpyc14lnfnq3sfzn9h8kxulzsy37mcfjnmu2y0s5z7g4nhqz2j499mcjs84tjsq"
    for node, other in ((first, second), (second, first)):
        node.wait_until(lambda node=node: node.rpc("getconnectioncount") == 1)  # type: ignore[misc]
        (mined,) = node.rpc("generatetoaddress", 1, address)
        other.wait_until(lambda other=other, mined=mined: other.rpc("getbestblockhash") == mined)  # type: ignore[misc]
        (peer,) = other.rpc("getpeerinfo")
        assert peer["misbehaviour"] == 0


@pytest.mark.wide
def test_nodes_of_release_0_1_reconnect_after_an_upgrade(start: Start) -> None:
    ports = [reserve_port(), reserve_port()]
    before = [start(name, RELEASE_0_1, p2p_port=port) for name, port in zip("ab", ports, strict=True)]
    before[0].rpc("addnode", before[1].p2p, "onetry")
    before[0].wait_until(lambda: before[0].rpc("getconnectioncount") == 1)
    for node in before:
        assert node.stop() == 0
    after = [start(name, p2p_port=port) for name, port in zip("ab", ports, strict=True)]
    after[0].wait_until(lambda: after[0].rpc("getconnectioncount") == 1)


@pytest.mark.wide
def test_member_of_release_0_6_stays_by_tcp_beside_a_member_by_websocket(start: Start, tmp_path: Path) -> None:
    for index, name in enumerate(["hub", "old", "new"]):
        ADMIN.write_directory(tmp_path / name, index)
    spec = str(tmp_path / "hub" / "spec.toml")
    hub = start("hub", network=spec, public_url="https://club.example", api_open_reads=False)
    new = start("new", network=spec, connect=[hub.ready["api"]], connect_only=True)
    old = start("old", "0.6", network=spec, connect=[hub.p2p])
    assert "/pychain:0.6." in old.rpc("getnetworkinfo")["subversion"]
    hub.wait_until(lambda: hub.rpc("getconnectioncount") == 2)

    for sequence, (node, other) in enumerate(((old, new), (new, old))):
        txid = node.rpc("sendrawtransaction", transfer(dev_key(0), sequence))
        other.wait_until(lambda other=other, txid=txid: txid in other.rpc("getrawmempool"))
        (mined,) = node.rpc("generatetoaddress", 1, encode_address(SPEC.hrp, dev_key(1).public_key))
        other.wait_until(lambda other=other, mined=mined: other.tip == mined)

    assert {(peer["member"], peer["misbehaviour"]) for peer in old.rpc("getpeerinfo")} == {("admin", 0)}


@pytest.mark.wide
def test_release_0_6_stays_a_full_peer_of_nodes_with_a_subprotocol(start: Start) -> None:
    first = start("first", plugins=[CHAT_FILE], connect_only=True)
    old = start("old", "0.6", connect=[first.p2p], connect_only=True)
    last = start("last", plugins=[CHAT_FILE], connect=[old.p2p], connect_only=True)
    assert "/pychain:0.6." in old.rpc("getnetworkinfo")["subversion"]
    old.wait_until(lambda: old.rpc("getconnectioncount") == 2)
    peer_ids = [peer["id"] for peer in old.rpc("getpeerinfo")]
    spec, recipient = packaged_spec("dev"), dev_key(1).public_key

    # Blocks and transfers pass through the old node in both directions, while both ends chat.
    for sequence, (node, other) in enumerate(((first, last), (last, first))):
        node.rpc("chat.say", node.p2p)
        payment = sign_transfer(dev_key(0), spec.genesis_hash, sequence, Payment(recipient, 1))
        txid = node.rpc("sendrawtransaction", payment.raw.hex())
        other.wait_until(lambda other=other, txid=txid: txid in other.rpc("getrawmempool"))  # type: ignore[misc]
        (mined,) = node.rpc("generatetoaddress", 1, encode_address(spec.hrp, recipient))
        other.wait_until(lambda other=other, mined=mined: other.rpc("getbestblockhash") == mined)  # type: ignore[misc]

    assert [(peer["id"], peer["misbehaviour"]) for peer in old.rpc("getpeerinfo")] == [(each, 0) for each in peer_ids]
    for node in (first, last):
        assert node.rpc("chat.history") == [node.p2p]
        (peer,) = node.rpc("getpeerinfo")
        assert "custom" not in peer["messagessent"]


@pytest.mark.wide
@pytest.mark.parametrize(
    ("source_release", "new_release"),
    [pair for old in ("0.8", "0.9", "0.10", "0.11") for pair in ((old, None), (None, old))],
)
def test_recent_releases_and_the_current_version_sync_from_each_other_and_pay(
    start: Start, source_release: str | None, new_release: str | None
) -> None:
    spec, recipient = packaged_spec("dev"), dev_key(1).public_key
    source = start("source", source_release, connect_only=True)
    sequences = itertools.count()
    for size in (1, 10, 50):
        for sequence in itertools.islice(sequences, size):
            payment = sign_transfer(dev_key(0), spec.genesis_hash, sequence, Payment(recipient, 1 + sequence))
            source.rpc("sendrawtransaction", payment.raw.hex())
        source.rpc("generatetoaddress", 1, encode_address(spec.hrp, recipient))
        assert source.rpc("getrawmempool") == []

    new = start("new", new_release, connect=[source.p2p], connect_only=True)
    new.wait_until(lambda: new.rpc("getblockcount") == 3)

    assert new.rpc("getstatehash") == source.rpc("getstatehash")

    for number, node in enumerate((source, new), start=2):
        payment = sign_transfer(dev_key(number), spec.genesis_hash, 0, Payment(recipient, 1))
        node.rpc("sendrawtransaction", payment.raw.hex())
    new.wait_until(lambda: len(new.rpc("getrawmempool")) == len(source.rpc("getrawmempool")) == 2)

    old = source if source_release else new
    assert f"/pychain:{source_release or new_release}." in old.rpc("getnetworkinfo")["subversion"]
    assert [peer["misbehaviour"] for node in (source, new) for peer in node.rpc("getpeerinfo")] == [0, 0]


AUCTION = """
from pychain.node import Fields, Subprotocol

class Bid(Fields, frozen=True):
    {first}: int
    {second}: int

class Auction(Subprotocol):
    name, messages, got = "auction", [Bid], None

    def on_connect(self, peer):
        self.send(peer, Bid(7, 500))

    def on_message(self, peer, bid):
        self.got = bid

    def rpc_got(self):
        return self.got
"""


@pytest.mark.wide
def test_release_0_7_stays_a_full_peer_with_other_fields_in_its_messages(start: Start, tmp_path: Path) -> None:
    (tmp_path / "old.py").write_text(AUCTION.format(first="item", second="price"))
    (tmp_path / "new.py").write_text(AUCTION.format(first="lot", second="price"))
    old = start("old", "0.7", plugins=[str(tmp_path / "old.py")], connect_only=True)
    new = start("new", plugins=[str(tmp_path / "new.py")], connect=[old.p2p], connect_only=True)

    (mined,) = new.rpc("generatetoaddress", 1, encode_address(packaged_spec("dev").hrp, dev_key(1).public_key))

    old.wait_until(lambda: old.rpc("getbestblockhash") == mined)
    for node in (old, new):
        node.wait_until(lambda node=node: node.rpc("auction.got") == [7, 500])  # type: ignore[misc]
        (peer,) = node.rpc("getpeerinfo")
        assert (peer["misbehaviour"], peer["messagessent"]["custom"]) == (0, 1)
        assert "subprotocol" not in node.rpc("getblockchaininfo")["warnings"]


@pytest.mark.wide
def test_full_blocks_cross_releases_0_7_and_0_8_in_both_directions(start: Start) -> None:
    first = start("first", "0.7", connect_only=True)
    relay = start("relay", connect=[first.p2p], connect_only=True)
    last = start("last", "0.7", connect=[relay.p2p], connect_only=True)
    nodes, spec = (first, relay, last), packaged_spec("dev")
    relay.wait_until(lambda: relay.rpc("getconnectioncount") == 2)

    for number, miner in enumerate((first, last, relay, first)):
        payment = Payment(dev_key(9).public_key, 1)
        transfers = [sign_transfer(dev_key(number), spec.genesis_hash, sequence, payment) for sequence in range(50)]
        miner.batch([("sendrawtransaction", each.raw.hex()) for each in transfers])
        relay.wait_until(lambda: all(node.rpc("getmempoolinfo")["size"] == 50 for node in nodes))
        (mined,) = miner.rpc("generatetoaddress", 1, encode_address(spec.hrp, dev_key(9).public_key))
        relay.wait_until(lambda mined=mined: all(node.rpc("getbestblockhash") == mined for node in nodes))

    assert [peer["misbehaviour"] for node in nodes for peer in node.rpc("getpeerinfo")] == [0] * 4


@pytest.mark.wide
@pytest.mark.parametrize("release", ["0.7", None])
def test_link_of_a_devnet_causes_no_warning(start: Start, run: Run[None], release: str | None) -> None:
    node = start("node", release, connect_only=True)

    async def add_link(address: str) -> None:
        async with Client.connect(datadir=node.datadir) as client:
            await _add_link(client, address)

    link, named = reserve_port(), reserve_port()
    run(add_link(f"127.0.0.1:{link}"))
    node.rpc("addnode", f"127.0.0.1:{named}", "add")
    node.wait_until(lambda: f":{named}" in node.rpc("getblockchaininfo")["warnings"])

    assert len(node.rpc("getaddednodeinfo")) == 2
    assert f":{link}" not in node.rpc("getblockchaininfo")["warnings"]
