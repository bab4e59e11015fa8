"""A node warns about what separates it from others: peers of older versions, and mining without peers.

The bytes of earlier versions were recorded from the programs themselves, on the network of these tests.
"""

from __future__ import annotations

from pychain.node.effects import Dial
from pychain.node.events import PeerDown
from pychain.node.inputs import DialFailed
from pychain.node.requests import AddPeer, Ban, GetTemplate
from pychain.p2p.connections.secure_channel import channels
from pychain.p2p.endpoint import Endpoint
from pychain.p2p.health.legacy_peers import MAX_OLDER
from pychain.p2p.health.network_warnings import MINES_ALONE, NO_PEER
from pychain.p2p.netaddress import NetAddress
from pychain.testing.conformance.forge import MINER
from pychain.testing.conformance.network import Network
from tests.libp2p.pair import identity
from tests.support.puppet import Puppet, message
from tests.support.vocabulary import HOUR_S, NodeWithChain

RECORDED_NETWORK = Network()
"""The network whose genesis hash is in the recorded hellos."""
ENCRYPTED = channels(identity(1))
"""The secure channels that all nodes use outside of simulations."""
HELLO_0_1 = bytes.fromhex(
    "0000006a019901af2f7079636861696e3a302e312e302fc420019f49e175ac686d29dc8ac1e48f103f608a4d6c6e249f6975b58130185487b8ce"
    "6b2ceaca00c4200000000000000000000000000000000000000000000000000000000000000002cd980100cf834bae932877c6d5"
)
"""The first message that version 0.1 sends, whichever side dialled."""
GOODBYE_0_1 = message("goodbye", "protocol_error", "protocol error: a frame of 2097153 bytes, 1 to 4096 are allowed")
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


class OldNode(Puppet):
    """A node of version 0.1 that was dialled. `raw` holds all bytes that it has received."""

    raw = b""

    def receive(self, data: bytes) -> None:
        self.raw += data
        if data.startswith(NOISE_START):
            self.send(HELLO_0_1 + GOODBYE_0_1)
        else:
            super().receive(data)


# --- peers of version 0.1


def test_inbound_old_peer_gets_a_plaintext_goodbye() -> None:
    node = NodeWithChain(RECORDED_NETWORK, channel=ENCRYPTED)
    old = node.connect_peer("203.0.113.7", ready=False)

    # The hello arrives one byte at a time.
    for byte in HELLO_0_1:
        old.send(bytes((byte,)))
    assert [received.name for received in old.said] == ["goodbye"], (
        "the node sends no hello, which would complete the handshake"
    )
    assert old.goodbye_code == "old_protocol"
    assert old.goodbye_text.startswith(NEWER_VERSION_TEXT)

    [warning] = node.queries.warnings()
    assert warning == (
        "peers run an older version, which cannot connect to this one: 203.0.113.7 (/pychain:0.1.0/). Update them"
    )
    assert node.logged_warnings() == [warning]


def test_outbound_old_peer_gets_its_goodbye_on_a_second_connection() -> None:
    """The old peer cannot read the encrypted first connection, so the node dials again and answers in plaintext."""
    node = NodeWithChain(RECORDED_NETWORK, channel=ENCRYPTED, connect=(REMOTE,))
    assert node.effects.count(Dial(REMOTE)) == 1
    first = node.connect(OldNode, REMOTE.address.host, inbound=False, ready=False)
    assert first.closed
    assert node.effects.count(Dial(REMOTE)) == 2

    second = node.connect(OldNode, REMOTE.address.host, inbound=False, ready=False)
    assert second.raw == b"", "the old peer must send first"
    second.send(HELLO_0_1)
    assert [received.name for received in second.said] == ["goodbye"]
    assert second.goodbye_text.startswith(NEWER_VERSION_TEXT)
    assert node.effects.count(Dial(REMOTE)) == 2, "no third dial follows at once"

    assert [each.code for each in node.queries.coded_warnings()] == ["old-peers", "peer-unreachable"]
    assert sorted(node.logged_warnings()) == sorted(node.queries.warnings())
    assert "203.0.113.7:30700" in node.queries.warnings()[0]

    node.wait(2)  # the pause before a redial
    assert node.effects.count(Dial(REMOTE)) == 3, "a manual peer is redialled, because it may have been updated"
    third = node.connect(OldNode, REMOTE.address.host, inbound=False, ready=False)
    assert third.raw.startswith(NOISE_START)


def test_address_of_an_old_peer_is_not_forgotten() -> None:
    """An address that does not answer is forgotten after some hours. The two nodes would then never reconnect after the
    update.
    """
    node = NodeWithChain(RECORDED_NETWORK, channel=ENCRYPTED)
    node.node._parts.addresses.add(REMOTE.address, node.now)

    # For four hours, the old peer answers each dial and the plaintext dial that follows it.
    dials = 0
    for _ in range(4 * 60):
        node.wait(60)
        if node.effects.count(Dial(REMOTE)) > dials:
            for _ in range(2):
                node.connect(OldNode, REMOTE.address.host, inbound=False, ready=False).send(HELLO_0_1)
            dials = node.effects.count(Dial(REMOTE))

    assert dials > 100, "the node must keep dialling throughout the four hours"
    assert [known.address for known in node.queries.addresses()] == [REMOTE.address]


def test_failed_second_connection_does_not_affect_the_next_dial() -> None:
    node = NodeWithChain(RECORDED_NETWORK, channel=ENCRYPTED, connect=(REMOTE,))

    # The old peer causes a second dial, in plaintext, which fails. The dial after that is encrypted again.
    node.connect(OldNode, REMOTE.address.host, inbound=False, ready=False)
    node.deliver(DialFailed(REMOTE, "refused"))

    node.wait(2)  # the pause before a redial
    later = node.connect(OldNode, REMOTE.address.host, inbound=False, ready=False)
    assert later.raw.startswith(NOISE_START)


def test_banned_peer_of_an_old_version_gets_only_the_ban_goodbye() -> None:
    """Without the ban, its unencrypted hello would cause a warning."""
    node = NodeWithChain(RECORDED_NETWORK, channel=ENCRYPTED)
    node.request(Ban("203.0.113.0/24", 3600))

    old = node.connect_peer("203.0.113.7", ready=False)
    old.send(HELLO_0_1)
    assert old.farewell == ("banned", "this host is banned here")
    assert node.queries.warnings() == []


def test_old_peer_of_another_network_gets_only_wrong_network() -> None:
    node = NodeWithChain(RECORDED_NETWORK, channel=ENCRYPTED)
    old = node.connect_peer(ready=False)

    old.send(HELLO_0_1.replace(RECORDED_NETWORK.genesis_hash, bytes(32)))
    assert old.goodbye_code == "wrong_network"
    assert node.queries.warnings() == []


def test_hello_of_version_0_2_is_accepted() -> None:
    node = NodeWithChain(RECORDED_NETWORK)
    peer = node.connect_peer(ready=False)

    peer.send(HELLO_0_2)
    assert peer.closed is None
    assert peer.all("ping"), "the first ping shows that the handshake is complete"


def test_plaintext_peer_of_0_2_is_asked_to_encrypt() -> None:
    node = NodeWithChain(RECORDED_NETWORK, channel=ENCRYPTED)
    peer = node.connect_peer(ready=False)

    peer.send(HELLO_0_2)
    assert peer.farewell == ("protocol_error", "this node speaks only encrypted")
    assert node.queries.warnings() == []


def test_list_of_old_peers_is_bounded_and_expires() -> None:
    node = NodeWithChain(RECORDED_NETWORK, channel=ENCRYPTED)
    for number in range(MAX_OLDER + 5):
        node.connect_peer(f"203.0.113.{number}", ready=False).send(HELLO_0_1)
    assert node.queries.warnings()[0].count("/pychain:0.1.0/") == MAX_OLDER

    # An old peer is listed for an hour.
    node.wait(HOUR_S + 1)
    assert node.queries.warnings() == []


def test_incomplete_plaintext_greeting_times_out_after_ten_seconds() -> None:
    node = NodeWithChain(RECORDED_NETWORK, channel=ENCRYPTED)
    silent = node.connect_peer(ready=False)

    # Two bytes begin a plaintext frame, and the rest never comes.
    silent.send(b"\0\0")
    node.wait(11)
    assert silent.closed
    assert [event.reason for event in node.published(PeerDown)] == ["timeout: no hello within 10 s"]


# --- a node without peers, which warns after 60 seconds


def test_miner_that_lost_its_known_peers_warns_once() -> None:
    node = NodeWithChain(mine_to=MINER)
    peer = node.connect_peer()
    node.wait(100)
    assert node.queries.warnings() == []

    # The warning begins after 60 seconds without a peer.
    peer.leave()
    node.wait(50)
    assert node.queries.warnings() == []
    node.wait(20)
    assert node.queries.warnings() == node.logged_warnings() == [MINES_ALONE]

    node.wait(200)
    assert node.logged_warnings() == [MINES_ALONE], "the warning is logged only once"

    node.connect_peer()
    assert node.queries.warnings() == []


def test_miner_that_reaches_none_of_its_peers_warns() -> None:
    node = NodeWithChain(connect=(REMOTE,))

    # A request for a template shows that an external miner uses the node.
    node.request(GetTemplate())
    node.wait(70)  # more than 60 seconds without a peer
    assert node.queries.warnings() == [MINES_ALONE]

    node.wait(700)  # so long that the node no longer counts as mining
    assert node.queries.warnings() == [NO_PEER], "no miner has requested a template recently"
    assert node.queries.sync_problem() == "no-peers"

    node.connect_peer()
    assert (node.queries.warnings(), node.queries.sync_problem()) == ([], None)


def test_node_that_reaches_none_of_its_peers_warns() -> None:
    node = NodeWithChain(connect=(REMOTE,))

    # The warning begins after 60 seconds without a peer, and lasts until a peer connects.
    node.wait(70)
    assert node.queries.warnings() == [NO_PEER]
    node.wait(700)
    assert node.queries.warnings() == [NO_PEER]
    assert node.queries.sync_problem() == "no-peers"

    node.connect_peer()
    assert (node.queries.warnings(), node.queries.sync_problem()) == ([], None)


def test_node_whose_connections_all_end_at_once_warns_once() -> None:
    node = NodeWithChain(connect=(REMOTE,))

    # A connection of less than two seconds does not interrupt the 60 seconds without a peer.
    for _ in range(8):
        node.wait(20)
        node.connect_peer().leave()
    assert node.queries.warnings() == node.logged_warnings() == [NO_PEER]


def test_node_without_an_address_to_dial_does_not_warn() -> None:
    node = NodeWithChain()

    # A node that has nobody to dial is meant to be alone, however long it waits.
    node.wait(200)
    assert node.queries.warnings() == []


def test_failed_dial_is_logged_with_the_warning_but_not_shown() -> None:
    node = NodeWithChain(seeds=(NetAddress("seed.example", 30700),))
    node.deliver(DialFailed(REMOTE, "connection refused"))

    # The warning begins after 60 seconds without a peer. The API may show it to anyone, so it names no address.
    node.wait(70)
    assert node.queries.warnings() == [NO_PEER]
    assert node.logged_warnings() == [f"{NO_PEER} (the last dial, to 203.0.113.7:30700, failed: connection refused)"]


def test_miner_without_known_peers_does_not_warn() -> None:
    node = NodeWithChain(mine_to=MINER)
    node.wait(200)
    assert node.queries.warnings() == []

    # Once the node knows a peer, it warns after 60 seconds without one.
    node.request(AddPeer(REMOTE))
    node.wait(70)
    assert node.queries.warnings() == [MINES_ALONE]
