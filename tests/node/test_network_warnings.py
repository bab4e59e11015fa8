"""A node warns about what separates it from others: peers of older versions, and mining without peers.

The bytes of earlier versions were recorded from the programs themselves, on the network of these tests.
"""

from __future__ import annotations

import pytest

from pychain.node.config import NodeConfig
from pychain.node.effects import Dial
from pychain.node.events import Notice, PeerDown
from pychain.node.inputs import DialFailed
from pychain.node.requests import AddPeer, Ban, GetTemplate
from pychain.p2p.endpoint import Endpoint
from pychain.p2p.legacy_peers import MAX_OLDER
from pychain.p2p.netaddress import NetAddress
from pychain.p2p.network_warnings import MINES_ALONE, NO_PEER
from pychain.p2p.secure_channel import channels
from pychain.testing.chainspec.forge import MINER
from pychain.testing.chainspec.network import Network
from tests.libp2p.pair import identity
from tests.support.puppet import Puppet, Stage, message

NETWORK = Network()
OLD_HELLO = bytes.fromhex(
    "0000006a019901af2f7079636861696e3a302e312e302fc420019f49e175ac686d29dc8ac1e48f103f608a4d6c6e249f6975b58130185487b8ce"
    "6b2ceaca00c4200000000000000000000000000000000000000000000000000000000000000002cd980100cf834bae932877c6d5"
)
"""The first message that version 0.1 sends, whichever side dialled."""
OLD_ANSWER = message("goodbye", "protocol_error", "protocol error: a frame of 2097153 bytes, 1 to 4096 are allowed")
"""The answer of version 0.1 to the start of a secure channel, after which it closes the connection."""
HELLO_0_2 = bytes.fromhex(
    "0000006a019901af2f7079636861696e3a302e322e302fc420019f49e175ac686d29dc8ac1e48f103f608a4d6c6e249f6975b58130185487b8ce"
    "6b2cf9e800c4200000000000000000000000000000000000000000000000000000000000000002cdab7701cf661cf0f710e3a16f"
)
"""The hello of version 0.2 where plaintext connections are allowed. It ends before the named values."""
NOISE_START = b"\0\x20"
"""The first bytes of an encrypted connection: the length of the first Noise message."""
REMOTE = Endpoint(NetAddress("203.0.113.7", 30700))
NEWER_VERSION_TEXT = "this node runs a newer version, /pychain:"


def encrypted_node(**settings: object) -> Stage:
    """Returns a node that uses secure channels, as all nodes do outside of simulations."""
    return Stage(
        NETWORK,
        config=lambda rulebook: NodeConfig(rulebook, channel=channels(identity(1)), **settings),  # type: ignore[arg-type]
    )


def warnings(stage: Stage) -> list[str]:
    return stage.node.queries.warnings()


def logged_warnings(stage: Stage) -> list[str]:
    return [event.text for event in stage.events if isinstance(event, Notice) and event.level == "warning"]


class OldNode(Puppet):
    """A node of version 0.1 that was dialled. `raw` holds all bytes that it has received."""

    raw = b""

    def receive(self, data: bytes) -> None:
        self.raw += data
        if data.startswith(NOISE_START):
            self.send(OLD_HELLO + OLD_ANSWER)
        else:
            super().receive(data)


# --- peers of version 0.1


def test_inbound_old_peer_gets_a_plaintext_goodbye() -> None:
    stage = encrypted_node()
    old = stage.puppet("203.0.113.7", ready=False)
    for byte in OLD_HELLO:
        old.send(bytes((byte,)))
    assert [received.name for received in old.said] == ["goodbye"], (
        "the node sends no hello, which would complete the handshake"
    )
    assert old.farewell is not None
    assert old.farewell[0] == "old_protocol"
    assert old.farewell[1].startswith(NEWER_VERSION_TEXT)
    [warning] = warnings(stage)
    assert warning == (
        "peers run an older version, which cannot connect to this one: 203.0.113.7 (/pychain:0.1.0/). Update them"
    )
    assert logged_warnings(stage) == [warning]


def test_outbound_old_peer_gets_its_goodbye_on_a_second_connection() -> None:
    """The old peer cannot read the encrypted first connection, so the node dials again and answers in plaintext."""
    stage = encrypted_node(connect=(REMOTE,))
    assert stage.effects.count(Dial(REMOTE)) == 1
    first = stage.connect(OldNode, REMOTE.address.host, inbound=False, ready=False)
    assert first.closed
    assert stage.effects.count(Dial(REMOTE)) == 2
    second = stage.connect(OldNode, REMOTE.address.host, inbound=False, ready=False)
    assert second.raw == b"", "the old peer must send first"
    second.send(OLD_HELLO)
    assert [received.name for received in second.said] == ["goodbye"]
    assert second.farewell is not None
    assert second.farewell[1].startswith(NEWER_VERSION_TEXT)
    assert stage.effects.count(Dial(REMOTE)) == 2, "no third dial follows at once"
    assert len(logged_warnings(stage)) == len(warnings(stage)) == 1
    assert "203.0.113.7:30700" in warnings(stage)[0]
    stage.wait(2)
    assert stage.effects.count(Dial(REMOTE)) == 3, "a manual peer is redialled, because it may have been updated"
    third = stage.connect(OldNode, REMOTE.address.host, inbound=False, ready=False)
    assert third.raw.startswith(NOISE_START)


def test_address_of_an_old_peer_is_not_forgotten() -> None:
    """An address that does not answer is forgotten after some hours. The two nodes would then never reconnect after the
    update.
    """
    stage = encrypted_node()
    stage.node._parts.addresses.add(REMOTE.address, stage.now)
    dials = 0
    for _ in range(4 * 60):
        stage.wait(60)
        if stage.effects.count(Dial(REMOTE)) > dials:
            for _ in range(2):
                stage.connect(OldNode, REMOTE.address.host, inbound=False, ready=False).send(OLD_HELLO)
            dials = stage.effects.count(Dial(REMOTE))
    assert dials > 100
    assert [known.address for known in stage.node.queries.addresses()] == [REMOTE.address]


def test_failed_second_connection_does_not_affect_the_next_dial() -> None:
    stage = encrypted_node(connect=(REMOTE,))
    stage.connect(OldNode, REMOTE.address.host, inbound=False, ready=False)
    stage.deliver(DialFailed(REMOTE, "refused"))
    stage.wait(2)
    later = stage.connect(OldNode, REMOTE.address.host, inbound=False, ready=False)
    assert later.raw.startswith(NOISE_START)


def test_banned_old_peer_gets_only_the_ban_goodbye() -> None:
    stage = encrypted_node()
    stage.ask(Ban("203.0.113.0/24", 3600))
    old = stage.puppet("203.0.113.7", ready=False)
    old.send(OLD_HELLO)
    assert old.farewell == ("banned", "this host is banned here")
    assert warnings(stage) == []


def test_old_peer_of_another_network_gets_only_wrong_network() -> None:
    stage = encrypted_node()
    old = stage.puppet(ready=False)
    old.send(OLD_HELLO.replace(NETWORK.genesis_hash, bytes(32)))
    assert old.farewell is not None
    assert old.farewell[0] == "wrong_network"
    assert warnings(stage) == []


def test_hello_of_version_0_2_is_accepted() -> None:
    stage = Stage(NETWORK)
    peer = stage.puppet(ready=False)
    peer.send(HELLO_0_2)
    assert peer.closed is None
    assert peer.all("ping")


def test_plaintext_peer_of_0_2_is_asked_to_encrypt() -> None:
    stage = encrypted_node()
    peer = stage.puppet(ready=False)
    peer.send(HELLO_0_2)
    assert peer.farewell == ("protocol_error", "this node speaks only encrypted")
    assert warnings(stage) == []


def test_list_of_old_peers_is_bounded_and_expires() -> None:
    stage = encrypted_node()
    for number in range(MAX_OLDER + 5):
        stage.puppet(f"203.0.113.{number}", ready=False).send(OLD_HELLO)
    assert warnings(stage)[0].count("/pychain:0.1.0/") == MAX_OLDER
    # An old peer is listed for an hour.
    stage.wait(3601)
    assert warnings(stage) == []


def test_incomplete_plaintext_greeting_times_out_after_ten_seconds() -> None:
    stage = encrypted_node()
    silent = stage.puppet(ready=False)
    silent.send(b"\0\0")
    stage.wait(11)
    assert silent.closed
    assert [event.reason for event in stage.events if isinstance(event, PeerDown)] == ["timeout: no hello within 10 s"]


# --- mining alone


def test_miner_that_lost_its_known_peers_warns_once() -> None:
    stage = Stage(NETWORK, config=lambda rulebook: NodeConfig(rulebook, mine_to=MINER))
    peer = stage.puppet()
    stage.wait(100)
    assert warnings(stage) == []
    peer.leave()
    stage.wait(50)
    assert warnings(stage) == []
    stage.wait(20)
    assert warnings(stage) == logged_warnings(stage) == [MINES_ALONE]
    stage.wait(200)
    assert logged_warnings(stage) == [MINES_ALONE], "the warning is logged only once"
    stage.puppet()
    assert warnings(stage) == []


@pytest.mark.parametrize("mines", [True, False])
def test_node_that_reaches_none_of_its_peers_warns(mines: bool) -> None:
    stage = Stage(NETWORK, config=lambda rulebook: NodeConfig(rulebook, connect=(REMOTE,)))
    if mines:  # an external miner asks for a template
        stage.ask(GetTemplate())
    stage.wait(70)
    assert warnings(stage) == [MINES_ALONE if mines else NO_PEER]
    stage.wait(700)
    assert warnings(stage) == [NO_PEER], "no miner has requested a template recently"
    assert stage.node.queries.sync_problem() == "no-peers"
    stage.puppet()
    assert (warnings(stage), stage.node.queries.sync_problem()) == ([], None)


def test_node_whose_connections_all_end_at_once_warns_once() -> None:
    stage = Stage(NETWORK, config=lambda rulebook: NodeConfig(rulebook, connect=(REMOTE,)))
    for _ in range(8):
        stage.wait(20)
        stage.puppet().leave()
    assert warnings(stage) == logged_warnings(stage) == [NO_PEER]


def test_node_without_an_address_to_dial_does_not_warn() -> None:
    stage = Stage(NETWORK)
    stage.wait(200)
    assert warnings(stage) == []


def test_failed_dial_is_logged_with_the_warning_but_not_shown() -> None:
    stage = Stage(NETWORK, config=lambda rulebook: NodeConfig(rulebook, connect=(REMOTE,)))
    stage.deliver(DialFailed(REMOTE, "connection refused"))
    stage.wait(70)
    assert warnings(stage) == [NO_PEER]
    assert logged_warnings(stage) == [f"{NO_PEER} (the last dial, to 203.0.113.7:30700, failed: connection refused)"]


def test_miner_without_known_peers_does_not_warn() -> None:
    stage = Stage(NETWORK, config=lambda rulebook: NodeConfig(rulebook, mine_to=MINER))
    stage.wait(200)
    assert warnings(stage) == []
    stage.ask(AddPeer(REMOTE))
    stage.wait(70)
    assert warnings(stage) == [MINES_ALONE]
