"""gossipsub: networks of routers in virtual time, and peers that flood, lie and cheat."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from nacl.bindings import crypto_scalarmult_ed25519_base_noclamp

from pychain.base.entropy import Random
from pychain.base.errors import DecodeError
from pychain.base.time import seconds
from pychain.libp2p import limits
from pychain.libp2p.gossipsub import PROTOCOLS, Arrived, Gossipsub, PeersOffered, Verdict
from pychain.libp2p.keys import KeyType, PublicKey, peer_id_bytes
from pychain.libp2p.mesh import BACKOFF_NS, LEAVING_BACKOFF_NS
from pychain.libp2p.multiaddr import Multiaddr
from pychain.libp2p.protobuf import blob, read_varint
from pychain.libp2p.pubsub import Prune, PubsubError, Rpc, check_signature, decode_message, decode_rpc, new_message
from pychain.libp2p.records import seal_record
from tests.libp2p.gossip_network import TOPIC, GossipNetwork, by_data
from tests.libp2p.pair import identity
from tests.support.examples import examples

NOW = seconds(100)
FRIEND = identity(1)
"""A peer of the router under test."""


def test_a_mesh_of_twenty_brings_every_message_to_all_with_few_duplicates() -> None:
    network = GossipNetwork(20)
    assert all(4 <= len(host.router.meshes.mesh(TOPIC)) <= 12 for host in network.hosts.values())
    for number, host in enumerate(network.hosts.values()):
        network.publish(host, f"message {number}".encode())
        network.run(0.3)
    assert all(len(host.heard) == 20 for host in network.hosts.values())
    assert network.duplicates() <= network.mean_degree() - 2 + 1 / 20


def test_large_messages_come_less_than_three_times_more_than_needed() -> None:
    """4 KB, judged for 50 ms: meanwhile each host has told its mesh that it needs no other copy."""
    network = GossipNetwork(20, judging_ns=seconds(0.05))
    for number, host in enumerate(network.hosts.values()):
        network.publish(host, bytes([number]) * 4096)
        network.run(1)
    assert all(len(host.heard) == 20 for host in network.hosts.values())
    assert network.duplicates() < 3


def test_invalid_messages_are_not_passed_on_and_cost_their_sender_the_mesh() -> None:
    network = GossipNetwork(8)
    network.verdict = lambda arrived: Verdict.REJECT
    liar, *others = network.hosts.values()
    for number in range(3):
        network.publish(liar, f"lie {number}".encode())
        network.run(1)
    assert all(liar.name not in host.router.meshes.mesh(TOPIC) for host in others)
    assert network.duplicates() == 0, "it came from the liar alone"


def router(*, signed: bool = True) -> Gossipsub:
    """A router with one peer, which takes part in the topic."""
    made = Gossipsub(identity(2) if signed else None, Random(1), by_data)
    made.connected(FRIEND.peer_id, "192.0.2.1", PROTOCOLS[0], outbound=False)
    made.subscribe(TOPIC, NOW)
    made.receive(FRIEND.peer_id, Rpc(subscriptions=[(TOPIC, True)]).encode(), NOW)
    made.output()
    return made


def said(made: Gossipsub) -> Rpc:
    """What the router tells its friend, as one."""
    whole = Rpc()
    for _, data in made.output():
        position = 0
        while (found := read_varint(data, position)) is not None:
            position = found[1] + found[0]
            rpc = decode_rpc(data[found[1] : position])
            for name in Rpc.__slots__:
                getattr(whole, name).extend(getattr(rpc, name))
    return whole


def heard(made: Gossipsub, rpc: Rpc, now_ns: int = NOW) -> list[object]:
    return list(made.receive(FRIEND.peer_id, rpc.encode(), now_ns))


def test_announced_messages_are_asked_for_and_served() -> None:
    made = router()
    heard(made, Rpc(have=[(TOPIC, [b"one", b"two"]), ("other", [b"three"])]))
    assert sorted(said(made).want) == [b"one", b"two"]
    made.publish(TOPIC, b"ours", NOW)
    said(made)
    identifier = by_data(new_message(TOPIC, b"ours"))
    for _ in range(5):
        heard(made, Rpc(want=[identifier] * 5))
    assert len(said(made).messages) == limits.MAX_IWANT_REPEATS


def test_promise_of_one_peer_does_not_keep_another_from_being_asked() -> None:
    made, other = router(), identity(3).peer_id
    made.connected(other, "192.0.2.2", PROTOCOLS[0], outbound=False)
    announcement = Rpc(have=[(TOPIC, [b"one"])])
    made.receive(other, announcement.encode(), NOW)
    said(made)
    heard(made, announcement)
    assert said(made).want == [b"one"]


def test_what_one_rpc_announces_of_many_topics_is_one_announcement() -> None:
    made = router()
    topics = [f"topic {number}" for number in range(limits.MAX_IHAVE_MESSAGES + 2)]
    for topic in topics:
        made.subscribe(topic, NOW)
    heard(made, Rpc(have=[(topic, [topic.encode()]) for topic in topics]))
    assert sorted(said(made).want) == sorted(topic.encode() for topic in topics)


def test_time_in_the_mesh_begins_when_we_subscribe() -> None:
    """Whoever subscribed first: the clock counts from the machine's start, days ago."""
    made = Gossipsub(identity(2), Random(1))
    made.connected(FRIEND.peer_id, "192.0.2.1", PROTOCOLS[0], outbound=True)
    made.receive(FRIEND.peer_id, Rpc(subscriptions=[(TOPIC, True)]).encode(), NOW)
    made.subscribe(TOPIC, NOW)
    made.poll(NOW + seconds(1))
    assert 0 < made.scores.score(FRIEND.peer_id) < 0.1


def test_a_peer_that_has_a_message_does_not_get_it_for_three_heartbeats() -> None:
    made = router()
    identifier = by_data(new_message(TOPIC, b"large"))
    heard(made, Rpc(dont_want=[identifier]))
    assert made.publish(TOPIC, b"large", NOW) == 0
    for beat in range(4):
        said(made)
        heard(made, Rpc(want=[identifier]), NOW + seconds(beat))
        assert len(said(made).messages) == (beat == 3)
        made.poll(NOW + seconds(beat))


def test_no_rpc_is_larger_than_others_take() -> None:
    """Except for a single message: that is the application's."""
    ids = [number.to_bytes(limits.MAX_MESSAGE_ID, "big") for number in range(limits.MAX_IHAVE_IDS)]
    rpc = Rpc([(f"topic {number}", True) for number in range(5000)], have=[(TOPIC, ids)], want=ids, graft=[TOPIC])
    parts = [decode_rpc(each) for each in rpc.encode_split(limits.MAX_SENT_RPC)]
    assert max(len(each) for each in rpc.encode_split(limits.MAX_SENT_RPC)) <= limits.MAX_SENT_RPC
    assert [each for part in parts for each in part.subscriptions] == rpc.subscriptions
    assert [each for part in parts for _, some in part.have for each in some] == ids
    assert [each for part in parts for each in part.want] == ids
    assert [each for part in parts for each in part.graft] == [TOPIC]


def test_bogus_announcements_cost_score() -> None:
    made = router()
    now = NOW
    for beat in range(12):
        heard(made, Rpc(have=[(TOPIC, [f"bogus {beat} {number}".encode()]) for number in range(5)]), now)
        now += seconds(4)
        made.poll(now)
    assert made.scores.score(FRIEND.peer_id) < made.scores.weights.gossip
    said(made)
    heard(made, Rpc(have=[(TOPIC, [b"more"])]), now)
    assert not said(made).want


def test_a_flood_of_announcements_is_cut_off() -> None:
    made = router()
    for number in range(30):
        heard(made, Rpc(have=[(TOPIC, [f"{number} {each}".encode() for each in range(900)])]))
    assert len(said(made).want) <= limits.MAX_IHAVE_IDS


def test_a_graft_before_its_time_is_refused_and_held_against_the_peer() -> None:
    made = router()
    heard(made, Rpc(prune=[Prune(TOPIC, 60)]))
    assert made.meshes.mesh(TOPIC) == []
    made.connected(identity(3).peer_id, "192.0.2.3", PROTOCOLS[0], outbound=False)
    made.receive(identity(3).peer_id, Rpc(subscriptions=[(TOPIC, True)]).encode(), NOW)
    for _ in range(20):
        heard(made, Rpc(graft=[TOPIC]))
    assert made.meshes.mesh(TOPIC) == [identity(3).peer_id]
    refusals = said(made).prune
    assert refusals
    assert not any(prune.peers for prune in refusals), "nobody is named to whom does that"
    assert made.scores.score(FRIEND.peer_id) < made.scores.weights.graylist
    assert heard(made, Rpc(messages=[new_message(TOPIC, b"x", FRIEND, 1).raw])) == [], "nobody listens to it any more"


def test_a_subscriber_joins_a_small_mesh_at_once() -> None:
    """Its first message may follow on the first that it hears: a sender without a mesh would keep it."""
    made = Gossipsub(identity(2), Random(1), by_data)
    made.subscribe(TOPIC, NOW)
    made.connected(FRIEND.peer_id, "192.0.2.1", PROTOCOLS[0], outbound=False)
    made.receive(FRIEND.peer_id, Rpc(subscriptions=[(TOPIC, True), ("unknown", True)]).encode(), NOW)
    assert said(made).graft == [TOPIC]


def test_a_subscriber_hears_of_what_was_published_while_it_came() -> None:
    made = router()
    made.poll(NOW)
    made.publish(TOPIC, b"news", NOW)
    made.connected(identity(3).peer_id, "192.0.2.3", PROTOCOLS[0], outbound=False)
    made.receive(
        identity(3).peer_id, Rpc(subscriptions=[(TOPIC, True), (TOPIC, False)] * 99 + [(TOPIC, True)]).encode(), NOW
    )
    assert identity(3).peer_id in made.meshes.mesh(TOPIC)
    assert not said(made).have
    made.poll(NOW + seconds(1))
    assert said(made).have == [(TOPIC, [by_data(new_message(TOPIC, b"news"))])]
    made.poll(NOW + seconds(2))
    assert not said(made).have, "once"


def test_a_peer_is_grafted_again_after_its_backoff() -> None:
    made = router()
    heard(made, Rpc(prune=[Prune(TOPIC, 60)]))
    made.poll(NOW + BACKOFF_NS)
    assert not said(made).graft
    made.poll(NOW + BACKOFF_NS + seconds(3))
    assert said(made).graft == [TOPIC]


def test_we_keep_to_the_pause_that_we_asked_for_and_a_little_longer() -> None:
    """The peer counts from when it heard of it."""
    made = router()
    made.unsubscribe(TOPIC, NOW)
    assert [prune.backoff_s for prune in said(made).prune] == [LEAVING_BACKOFF_NS // seconds(1)]
    made.subscribe(TOPIC, NOW)
    for late_s, expected in ((0.1, []), (2.1, [TOPIC])):
        made.poll(NOW + LEAVING_BACKOFF_NS + seconds(late_s))
        assert said(made).graft == expected


def test_a_message_must_be_signed_by_its_author() -> None:
    made = router()
    message = new_message(TOPIC, b"news", FRIEND, 7)
    (arrived,) = heard(made, Rpc(messages=[message.raw]))
    assert arrived == Arrived(by_data(message), TOPIC, b"news", FRIEND.peer_id)
    forged = message.raw.replace(b"news", b"lies")
    assert heard(made, Rpc(messages=[forged, new_message(TOPIC, b"unsigned").raw])) == []
    assert made.scores.score(FRIEND.peer_id) < 0


def signed(author: bytes, sign: Callable[[bytes], bytes], *parts: bytes, sequence: bytes = bytes(8)) -> bytes:
    """A message by hand. parts: fields behind the usual ones, which the signature covers; the data first."""
    data, *unknown = parts
    covered = blob(1, author) + data + blob(3, sequence) + blob(4, TOPIC.encode())
    signature = sign(b"libp2p-pubsub:" + covered + b"".join(unknown))
    return covered + blob(5, signature) + b"".join(unknown)


def sign_for_everybody(message: bytes) -> bytes:
    """A signature for the neutral point, whose secret is 0: any one that is right for a random number alone."""
    number = (7).to_bytes(32, "little")
    return crypto_scalarmult_ed25519_base_noclamp(number) + number


WEAK = PublicKey(KeyType.ED25519, (1).to_bytes(32, "little")).multihash
AUTHOR = FRIEND.public_key.multihash


@pytest.mark.parametrize(
    ("raw", "data"),
    [
        (signed(WEAK, sign_for_everybody, blob(2, b"x")), b"x"),
        (signed(AUTHOR, FRIEND.sign, b""), b""),
        (signed(AUTHOR, FRIEND.sign, blob(2, b"")), b""),
        (signed(AUTHOR, FRIEND.sign, blob(2, b"x"), blob(9, b"new")), None),
        (signed(AUTHOR, FRIEND.sign, blob(2, b"x"), sequence=bytes(4)), None),
    ],
    ids=["a key of small order", "no data", "empty data", "an unknown field", "a short number"],
)
def test_what_go_and_js_accept_goes_on_and_nobody_is_blamed_for_the_rest(raw: bytes, data: bytes | None) -> None:
    made = router()
    made.connected(identity(3).peer_id, "192.0.2.3", PROTOCOLS[0], outbound=False)
    made.receive(identity(3).peer_id, Rpc(subscriptions=[(TOPIC, True)]).encode(), NOW)
    said(made)
    arrived = heard(made, Rpc(messages=[raw]))
    assert [each.data for each in arrived if isinstance(each, Arrived)] == ([] if data is None else [data])
    for each in arrived:
        assert isinstance(each, Arrived)
        made.judge(each.identifier, Verdict.ACCEPT)
    assert said(made).messages == ([] if data is None else [raw])
    assert made.scores.score(FRIEND.peer_id) >= 0
    good = new_message(TOPIC, b"later", FRIEND, 9)
    assert len(heard(made, Rpc(messages=[good.raw]))) == 1


def test_a_malformed_part_costs_the_others_nothing() -> None:
    made = router()
    long = "x" * (limits.MAX_TOPIC + 1)
    good = new_message(TOPIC, b"good", FRIEND, 9).raw
    subscriptions = [(long, True), ("", True), ("other", True)]
    odd = Rpc(subscriptions, [b"\xff", good], have=[(long, [b"1"]), (TOPIC, [bytes(999), b"2"])], graft=["", TOPIC])
    assert len(heard(made, odd)) == 1
    assert said(made).want == [b"2"]
    assert made._peers[FRIEND.peer_id].topics == {TOPIC: None, "other": None}
    assert made.scores.score(FRIEND.peer_id) >= 0
    made.subscribe(long, NOW)
    heard(made, Rpc(subscriptions=[(long, True)]))
    assert made.meshes.subscribers(long) == [FRIEND.peer_id], "who listens to our own topics is known"


def test_where_nothing_is_signed_a_signature_is_refused() -> None:
    made = router(signed=False)
    assert heard(made, Rpc(messages=[new_message(TOPIC, b"signed", FRIEND, 7).raw])) == []
    assert len(heard(made, Rpc(messages=[new_message(TOPIC, b"unsigned").raw]))) == 1


def test_an_author_cannot_be_somebody_else() -> None:
    message = new_message(TOPIC, b"news", FRIEND, 7)
    other = peer_id_bytes(identity(5).peer_id)
    with pytest.raises(PubsubError, match="signature"):
        check_signature(decode_message(message.raw.replace(message.author, other)), signed=True)


def test_a_congested_peer_gets_no_messages() -> None:
    made = router()
    made.congested(FRIEND.peer_id, True)
    assert made.publish(TOPIC, b"one", NOW) == 0
    made.congested(FRIEND.peer_id, False)
    assert made.publish(TOPIC, b"two", NOW) == 1


def test_only_a_trusted_peer_can_name_others() -> None:
    made = router()
    other = identity(7)
    record = seal_record(other, 1, [Multiaddr.parse("/ip4/192.0.2.7/tcp/1")])
    forged = (peer_id_bytes(identity(8).peer_id), record)
    offer = Rpc(prune=[Prune(TOPIC, 60, ((peer_id_bytes(other.peer_id), record), forged))])
    assert heard(made, offer) == []
    made.scores.rate(FRIEND.peer_id, 100)
    (offered,) = heard(made, offer)
    assert isinstance(offered, PeersOffered)
    assert [each.peer_id for each in offered.records] == [other.peer_id]


def test_pending_messages_are_bounded() -> None:
    made = router(signed=False)
    large = 100_000
    for number in range(2 * limits.MAX_PENDING_BYTES // large):
        heard(made, Rpc(messages=[new_message(TOPIC, number.to_bytes(4, "big") + bytes(large)).raw]))
    assert made._pending_bytes <= limits.MAX_PENDING_BYTES


@settings(max_examples=examples(300), deadline=None)
@given(st.lists(st.tuples(st.integers(0, 7), st.binary(max_size=30)), max_size=12), st.binary(max_size=60))
def test_garbage_is_refused_or_ignored(parts: list[tuple[int, bytes]], tail: bytes) -> None:
    made = router(signed=False)
    data = b"".join([bytes((number << 3 | 2, len(value))) + value for number, value in parts]) + tail
    try:
        made.receive(FRIEND.peer_id, data, NOW)
    except DecodeError:
        return
    made.output()
