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
from tests.support.puppet import PeerHarness, Puppet, message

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


def encrypted_node(**settings: object) -> PeerHarness:
    """Returns a node that uses secure channels, as all nodes do outside of simulations."""
    return PeerHarness(
        NETWORK,
        config=lambda rulebook: NodeConfig(rulebook, channel=channels(identity(1)), **settings),  # type: ignore[arg-type]
    )


def warnings(harness: PeerHarness) -> list[str]:
    return harness.node.queries.warnings()


def logged_warnings(harness: PeerHarness) -> list[str]:
    return [event.text for event in harness.events if isinstance(event, Notice) and event.level == "warning"]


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
    harness = encrypted_node()
    old = harness.connect_peer("203.0.113.7", ready=False)
    for byte in OLD_HELLO:
        old.send(bytes((byte,)))
    assert [received.name for received in old.said] == ["goodbye"], (
        "the node sends no hello, which would complete the handshake"
    )
    assert old.farewell is not None
    assert old.farewell[0] == "old_protocol"
    assert old.farewell[1].startswith(NEWER_VERSION_TEXT)
    [warning] = warnings(harness)
    assert warning == (
        "peers run an older version, which cannot connect to this one: 203.0.113.7 (/pychain:0.1.0/). Update them"
    )
    assert logged_warnings(harness) == [warning]


def test_outbound_old_peer_gets_its_goodbye_on_a_second_connection() -> None:
    """The old peer cannot read the encrypted first connection, so the node dials again and answers in plaintext."""
    harness = encrypted_node(connect=(REMOTE,))
    assert harness.effects.count(Dial(REMOTE)) == 1
    first = harness.connect(OldNode, REMOTE.address.host, inbound=False, ready=False)
    assert first.closed
    assert harness.effects.count(Dial(REMOTE)) == 2
    second = harness.connect(OldNode, REMOTE.address.host, inbound=False, ready=False)
    assert second.raw == b"", "the old peer must send first"
    second.send(OLD_HELLO)
    assert [received.name for received in second.said] == ["goodbye"]
    assert second.farewell is not None
    assert second.farewell[1].startswith(NEWER_VERSION_TEXT)
    assert harness.effects.count(Dial(REMOTE)) == 2, "no third dial follows at once"
    assert len(logged_warnings(harness)) == len(warnings(harness)) == 1
    assert "203.0.113.7:30700" in warnings(harness)[0]
    harness.wait(2)
    assert harness.effects.count(Dial(REMOTE)) == 3, "a manual peer is redialled, because it may have been updated"
    third = harness.connect(OldNode, REMOTE.address.host, inbound=False, ready=False)
    assert third.raw.startswith(NOISE_START)


def test_address_of_an_old_peer_is_not_forgotten() -> None:
    """An address that does not answer is forgotten after some hours. The two nodes would then never reconnect after the
    update.
    """
    harness = encrypted_node()
    harness.node._parts.addresses.add(REMOTE.address, harness.now)
    dials = 0
    for _ in range(4 * 60):
        harness.wait(60)
        if harness.effects.count(Dial(REMOTE)) > dials:
            for _ in range(2):
                harness.connect(OldNode, REMOTE.address.host, inbound=False, ready=False).send(OLD_HELLO)
            dials = harness.effects.count(Dial(REMOTE))
    assert dials > 100
    assert [known.address for known in harness.node.queries.addresses()] == [REMOTE.address]


def test_failed_second_connection_does_not_affect_the_next_dial() -> None:
    harness = encrypted_node(connect=(REMOTE,))
    harness.connect(OldNode, REMOTE.address.host, inbound=False, ready=False)
    harness.deliver(DialFailed(REMOTE, "refused"))
    harness.wait(2)
    later = harness.connect(OldNode, REMOTE.address.host, inbound=False, ready=False)
    assert later.raw.startswith(NOISE_START)


def test_banned_peer_of_an_old_version_gets_only_the_ban_goodbye() -> None:
    """Without the ban, its unencrypted hello would cause a warning."""
    harness = encrypted_node()
    harness.request(Ban("203.0.113.0/24", 3600))
    old = harness.connect_peer("203.0.113.7", ready=False)
    old.send(OLD_HELLO)
    assert old.farewell == ("banned", "this host is banned here")
    assert warnings(harness) == []


def test_old_peer_of_another_network_gets_only_wrong_network() -> None:
    harness = encrypted_node()
    old = harness.connect_peer(ready=False)
    old.send(OLD_HELLO.replace(NETWORK.genesis_hash, bytes(32)))
    assert old.farewell is not None
    assert old.farewell[0] == "wrong_network"
    assert warnings(harness) == []


def test_hello_of_version_0_2_is_accepted() -> None:
    harness = PeerHarness(NETWORK)
    peer = harness.connect_peer(ready=False)
    peer.send(HELLO_0_2)
    assert peer.closed is None
    assert peer.all("ping")


def test_plaintext_peer_of_0_2_is_asked_to_encrypt() -> None:
    harness = encrypted_node()
    peer = harness.connect_peer(ready=False)
    peer.send(HELLO_0_2)
    assert peer.farewell == ("protocol_error", "this node speaks only encrypted")
    assert warnings(harness) == []


def test_list_of_old_peers_is_bounded_and_expires() -> None:
    harness = encrypted_node()
    for number in range(MAX_OLDER + 5):
        harness.connect_peer(f"203.0.113.{number}", ready=False).send(OLD_HELLO)
    assert warnings(harness)[0].count("/pychain:0.1.0/") == MAX_OLDER
    # An old peer is listed for an hour.
    harness.wait(3601)
    assert warnings(harness) == []


def test_incomplete_plaintext_greeting_times_out_after_ten_seconds() -> None:
    harness = encrypted_node()
    silent = harness.connect_peer(ready=False)
    silent.send(b"\0\0")
    harness.wait(11)
    assert silent.closed
    assert [event.reason for event in harness.events if isinstance(event, PeerDown)] == [
        "timeout: no hello within 10 s"
    ]


# --- mining alone


def test_miner_that_lost_its_known_peers_warns_once() -> None:
    harness = PeerHarness(NETWORK, config=lambda rulebook: NodeConfig(rulebook, mine_to=MINER))
    peer = harness.connect_peer()
    harness.wait(100)
    assert warnings(harness) == []
    peer.leave()
    harness.wait(50)
    assert warnings(harness) == []
    harness.wait(20)
    assert warnings(harness) == logged_warnings(harness) == [MINES_ALONE]
    harness.wait(200)
    assert logged_warnings(harness) == [MINES_ALONE], "the warning is logged only once"
    harness.connect_peer()
    assert warnings(harness) == []


@pytest.mark.parametrize("mines", [True, False])
def test_node_that_reaches_none_of_its_peers_warns(mines: bool) -> None:
    harness = PeerHarness(NETWORK, config=lambda rulebook: NodeConfig(rulebook, connect=(REMOTE,)))
    if mines:  # an external miner asks for a template
        harness.request(GetTemplate())
    harness.wait(70)
    assert warnings(harness) == [MINES_ALONE if mines else NO_PEER]
    harness.wait(700)
    assert warnings(harness) == [NO_PEER], "no miner has requested a template recently"
    assert harness.node.queries.sync_problem() == "no-peers"
    harness.connect_peer()
    assert (warnings(harness), harness.node.queries.sync_problem()) == ([], None)


def test_node_whose_connections_all_end_at_once_warns_once() -> None:
    harness = PeerHarness(NETWORK, config=lambda rulebook: NodeConfig(rulebook, connect=(REMOTE,)))
    for _ in range(8):
        harness.wait(20)
        harness.connect_peer().leave()
    assert warnings(harness) == logged_warnings(harness) == [NO_PEER]


def test_node_without_an_address_to_dial_does_not_warn() -> None:
    harness = PeerHarness(NETWORK)
    harness.wait(200)
    assert warnings(harness) == []


def test_failed_dial_is_logged_with_the_warning_but_not_shown() -> None:
    harness = PeerHarness(NETWORK, config=lambda rulebook: NodeConfig(rulebook, connect=(REMOTE,)))
    harness.deliver(DialFailed(REMOTE, "connection refused"))
    harness.wait(70)
    assert warnings(harness) == [NO_PEER]
    assert logged_warnings(harness) == [f"{NO_PEER} (the last dial, to 203.0.113.7:30700, failed: connection refused)"]


def test_miner_without_known_peers_does_not_warn() -> None:
    harness = PeerHarness(NETWORK, config=lambda rulebook: NodeConfig(rulebook, mine_to=MINER))
    harness.wait(200)
    assert warnings(harness) == []
    harness.request(AddPeer(REMOTE))
    harness.wait(70)
    assert warnings(harness) == [MINES_ALONE]
