"""Transfers in bulk: signatures are gathered into few jobs, the intake is bounded, and no peer is starved."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pychain.ledger.mempool.arrivals import AT_A_TIME, MAX_ARRIVED, Arrivals
from pychain.node.effects import VerifyTransfers
from pychain.node.inputs import Asked, AskedTogether, BytesReceived, Stop
from pychain.node.requests import GetTemplate, Refused, SubmitTransfer
from pychain.testing.chainspec import wire
from pychain.testing.chainspec.forge import genesis
from pychain.testing.chainspec.keys import Signer, signer
from pychain.testing.chainspec.network import Network
from tests.support.puppet import PeerHarness, Puppet, message

PAYERS = [signer(f"payer {number}") for number in range(60)]
CAROL = signer("carol")
NETWORK = Network(allocations=tuple((payer.key, 10**9) for payer in (*PAYERS, CAROL)))
ROOT = genesis(NETWORK)
BATCH = 256
"""The most signatures in one verification job."""
MAX_UNCHECKED = 4 * BATCH
"""The number of waiting signatures at which the node stops handling further transfers."""
PER_TURN = 256
"""The most transfers that the node handles in one turn."""


def pay(sender: Signer, sequence: int, fee: int = 1000) -> bytes:
    return sender.transfer(NETWORK.genesis_hash, sequence, CAROL.key, amount=1, fee=fee)


@pytest.fixture(scope="module")
def raws() -> list[bytes]:
    """Thousands of transfers of sixty accounts, each account's in sequence."""
    return [pay(payer, sequence) for sequence in range(50) for payer in PAYERS]


@pytest.fixture
def harness() -> PeerHarness:
    return PeerHarness(NETWORK, held_back=(VerifyTransfers,))


def job_sizes(harness: PeerHarness) -> list[int]:
    """Returns the sizes of the pending jobs."""
    return [len(effect.transfers) for effect in harness.held if isinstance(effect, VerifyTransfers)]


def mempool_size(harness: PeerHarness) -> int:
    return len(harness.node.queries.mempool)


def deliver_together(harness: PeerHarness, sent: list[tuple[Puppet, bytes]]) -> None:
    """Queue messages from several peers before the node processes any of them."""
    harness._inbox.extend(BytesReceived(puppet.peer, data) for puppet, data in sent)
    harness.run()


# --- jobs


def test_transfers_are_batched_only_while_a_job_is_running(harness: PeerHarness) -> None:
    request_ids = [harness.start_request(SubmitTransfer(pay(payer, 0))) for payer in PAYERS[:9]]
    assert job_sizes(harness) == [1]
    harness.execute_oldest_held()
    assert job_sizes(harness) == [8]
    harness.release()
    assert [request in harness.answers for request in request_ids] == [True] * 9
    assert mempool_size(harness) == 9


def test_large_batch_gets_its_own_job_and_results_stay_ordered(harness: PeerHarness, raws: list[bytes]) -> None:
    """Each account has transfers in both jobs, and the second job finishes first."""
    first, second = (
        AskedTogether(tuple([Asked(number, SubmitTransfer(raws[number])) for number in numbers]))
        for numbers in (range(100), range(100, 200))
    )
    harness.deliver(first)
    harness.deliver(second)
    assert job_sizes(harness) == [100, 100]
    harness.held.reverse()
    harness.execute_oldest_held()
    assert (mempool_size(harness), harness.answers) == (0, {})
    harness.release()
    assert harness.answers == {number: wire.sha256d(raw) for number, raw in enumerate(raws[:200])}
    assert mempool_size(harness) == 200


def test_simultaneous_requests_share_one_job_and_are_all_answered(harness: PeerHarness) -> None:
    raws = [pay(payer, 0) for payer in PAYERS[:20]]
    raws[7] = raws[7][:-64] + bytes(64)
    harness.deliver(AskedTogether(tuple([Asked(number, SubmitTransfer(raw)) for number, raw in enumerate(raws)])))
    assert job_sizes(harness) == [20]
    harness.release()
    refused = harness.answers.pop(7)
    assert isinstance(refused, Refused)
    assert refused.code == "bad-tx-signature"
    assert harness.answers == {number: wire.sha256d(raw) for number, raw in enumerate(raws) if number != 7}


def test_simultaneous_requests_are_all_refused_by_a_stopped_node(harness: PeerHarness) -> None:
    harness.deliver(Stop())
    harness.deliver(AskedTogether((Asked(1, GetTemplate()), Asked(2, GetTemplate()))))
    answers = [harness.answers.pop(number) for number in (1, 2)]
    assert [answer.code for answer in answers if isinstance(answer, Refused)] == ["stopping", "stopping"]


def test_job_size_and_unchecked_transfers_are_bounded(harness: PeerHarness, raws: list[bytes]) -> None:
    """Over a thousand signatures wait; other arrivals stay queued, and need no turns until there is room."""
    peer = harness.connect_peer()
    peer.send(message("txs", raws[:1000]))
    other = harness.connect_peer()
    other.send(message("txs", raws[1000:2000]))
    assert len(job_sizes(harness)) == 2
    intake = harness.node._parts.ledger.transfers
    assert MAX_UNCHECKED <= len(intake.raws_in_transit()) < MAX_UNCHECKED + PER_TURN
    assert intake._arrived.count(other.peer) > 0
    deadline = harness.node.deadline()
    assert deadline is None or deadline > harness.mono_ns
    for _ in range(4):
        harness.execute_oldest_held()
        assert max(job_sizes(harness)) <= BATCH
        assert len(job_sizes(harness)) <= 2
    harness.release()
    assert mempool_size(harness) == 2000


def test_forged_signature_in_a_batch_affects_only_its_transfer(harness: PeerHarness, raws: list[bytes]) -> None:
    honest, liar = harness.connect_peer(), harness.connect_peer()
    forged = pay(CAROL, 0)[:-64] + bytes(64)
    deliver_together(harness, [(honest, message("txs", raws[:400])), (liar, message("txs", [forged]))])
    harness.release()
    assert mempool_size(harness) == 400
    assert honest.closed is None
    assert liar.closed is not None


# --- fairness


def test_flood_does_not_starve_another_peer(harness: PeerHarness, raws: list[bytes]) -> None:
    """One peer floods, another sends a single transfer, which is in the mempool after a few jobs."""
    flooder, honest = harness.connect_peer(), harness.connect_peer()
    flood = iter([raws[index : index + 500] for index in range(0, len(raws), 500)])
    deliver_together(harness, [(flooder, message("txs", next(flood))) for _ in range(4)])
    honest_transfer = pay(CAROL, 0)
    harness.deliver(BytesReceived(honest.peer, message("txs", [honest_transfer])))
    steps = 0
    while honest_transfer not in [pending.transfer.raw for pending in harness.node.queries.mempool.entries()]:
        harness.execute_oldest_held()
        deliver_together(harness, [(flooder, message("txs", each)) for each in [next(flood, [])] if each])
        steps += 1
    assert steps <= MAX_UNCHECKED // BATCH + 3


def test_flood_does_not_delay_answers_to_other_peers(harness: PeerHarness, raws: list[bytes]) -> None:
    flooder, honest = harness.connect_peer(), harness.connect_peer()
    deliver_together(
        harness, [(flooder, message("txs", raws[:1000]))] * 3 + [(honest, message("ping", 7))] + [(flooder, b"")]
    )
    assert honest.all("pong") == [[7]]


def test_turn_handles_a_bounded_number_of_transfers(harness: PeerHarness, raws: list[bytes]) -> None:
    """However many transfers of however many peers are queued, each input does a bounded piece of work."""
    waiting = [0]
    harness.after_each_input(lambda: waiting.append(len(harness.node._parts.ledger.transfers.raws_in_transit())))
    puppets = [harness.connect_peer() for _ in range(3)]
    deliver_together(
        harness,
        [
            (puppet, message("txs", raws[index : index + 700]))
            for index, puppet in zip((0, 700, 1400), puppets, strict=True)
        ],
    )
    handled_per_turn = [after - before for before, after in pairwise(waiting)]
    assert max(handled_per_turn) == PER_TURN
    assert waiting[-1] > 2 * PER_TURN


# --- the queue of arrivals


def drain(arrivals: Arrivals, budget: int) -> Iterator[tuple[int | None, int]]:
    """Empty the queue. Yields the peer and the size of each batch."""
    while arrivals:
        yield from ((peer, len(raws)) for peer, raws in arrivals.pop_batches(budget))


@given(st.lists(st.tuples(st.integers(1, 4), st.integers(0, 1500)), max_size=12), st.integers(1, 300))
def test_arrivals_are_bounded_per_peer_and_popped_round_robin(puts: list[tuple[int, int]], budget: int) -> None:
    arrivals = Arrivals()
    expected: dict[int, list[bytes]] = {}
    for number, (peer, size) in enumerate(puts):
        raws = [b"%d %d" % (number, index) for index in range(size)]
        arrivals.put(raws, peer)
        expected[peer] = (expected.get(peer, []) + raws)[:MAX_ARRIVED]
        assert arrivals.count(peer) == len(expected[peer])
    popped: dict[int, list[bytes]] = {}
    while arrivals:
        batches = list(arrivals.pop_batches(budget))
        assert 0 < sum(len(raws) for _, raws in batches) <= budget
        for peer, raws in batches:
            assert peer is not None
            others_wait = any(len(popped.get(other, [])) < len(expected[other]) for other in expected if other != peer)
            assert len(raws) <= AT_A_TIME or not others_wait
            popped.setdefault(peer, []).extend(raws)
    assert popped == {peer: raws for peer, raws in expected.items() if raws}


def test_light_sender_waits_at_most_one_round() -> None:
    arrivals = Arrivals()
    for peer in range(1, 9):
        arrivals.put([b"flood"] * 1000, peer)
    arrivals.put([b"news"], 99)
    order = [peer for peer, _ in drain(arrivals, PER_TURN)]
    assert order.index(99) <= 8


def test_local_arrivals_are_unbounded_and_departed_peers_are_forgotten() -> None:
    arrivals = Arrivals()
    arrivals.put([b"own"] * 5000, None)
    arrivals.put([b"sent"] * 10, 7)
    arrivals.forget(7)
    arrivals.forget(8)
    assert list(arrivals.without_peer()) == [b"own"] * 5000
    assert sum(size for _, size in drain(arrivals, 10**6)) == 5000
    assert not arrivals
