"""The mempool holds only what the next block may have, wherever the tip moves, and a refused template is repaired."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace

import pytest

from pychain import native
from pychain.ledger.mempool import MempoolLimits, signature_checks
from pychain.node.config import NodeConfig
from pychain.node.effects import Commit, StartMining, VerifyTransfers
from pychain.node.events import Notice
from pychain.node.inputs import BlockMined, Stop, TransfersVerified
from pychain.node.requests import InvalidateBlock, SubmitBlock, SubmitTransfer
from pychain.testing.chainspec import wire
from pychain.testing.chainspec.cases_shared import spend
from pychain.testing.chainspec.forge import forge, genesis
from pychain.testing.chainspec.keys import signer
from pychain.testing.chainspec.network import Network
from pychain.testing.chainspec.wire import sha256d as txid
from tests.support.puppet import PeerHarness, forge_chain

ALICE, BOB = signer("alice"), signer("bob")
PLAIN = Network(allocations=((ALICE.key, 10_000_000),))
FIRST_HEIGHT = 4
"""The height of the first block that may have the multisig transfer."""


def pay(network, sequence, recipient=BOB.key, amount=1):
    return ALICE.transfer(network.genesis_hash, sequence, recipient, amount=amount, fee=1000)


def mempool(harness):
    return [pending.transfer.raw for pending in harness.node.queries.mempool.entries()]


class MultisigScenario:
    """A node, a chain that funds a 2-of-2 account, and a transfer from that account in `raw`.

    The transfer is valid from `FIRST_HEIGHT` on, because of an upgrade or a timelock. `blocks` ends just below that
    height. Until then, the node refuses the transfer with `refusal_code`.
    """

    def __init__(self, refusal_code):
        activation, lock = (FIRST_HEIGHT, (0, 0)) if refusal_code == "needs-newer-version" else (1, (1, FIRST_HEIGHT))
        self.refusal_code = refusal_code
        self.network = network = replace(PLAIN, upgrades=({"height": activation, "shared_accounts": True},))
        self.condition = wire.condition(wire.Way(2, (ALICE.key, BOB.key), *lock, b""))
        funding = pay(network, sequence=0, recipient=wire.shared_account(self.condition), amount=100_000)
        first = forge(network, "funding", genesis(network), [funding])
        self.blocks = [first, *forge_chain(network, first, FIRST_HEIGHT - 2)]
        self.raw = self.spend(0)
        self.harness = PeerHarness(
            network, config=lambda rulebook: NodeConfig(rulebook, mempool=MempoolLimits(relay_fee=0))
        )

    def spend(self, sequence):
        return spend(SimpleNamespace(network=self.network), self.condition, 0, {0: ALICE, 1: BOB}, sequence)

    def peer(self):
        """Returns a peer with the same upgrades as the node."""
        peer = self.harness.connect_peer(ready=False)
        peer.greet(named=peer.all("hello")[0][9])
        return peer

    def connect(self, blocks):
        for block in blocks:
            assert self.harness.request(SubmitBlock(block.raw)) is None


@pytest.fixture(params=["needs-newer-version", "non-final"])
def multisig(request):
    return MultisigScenario(request.param)


def test_premature_transfer_is_refused_by_the_api_but_held_from_peers(multisig):
    harness = multisig.harness
    multisig.connect(multisig.blocks[:-1])
    assert harness.request(SubmitTransfer(multisig.spend(1))).code == multisig.refusal_code
    peer = multisig.peer()
    peer.say("txs", [multisig.raw])
    assert (mempool(harness), peer.closed) == ([], None)
    multisig.connect(multisig.blocks[-1:])
    assert mempool(harness) == [multisig.raw]


@pytest.mark.parametrize("was_mined", [False, True])
def test_transfer_leaves_the_mempool_on_a_rewind_and_returns_later(multisig, was_mined):
    """The transfer is valid only above the last of `multisig.blocks`, because of a timelock or an upgrade."""
    harness, network = multisig.harness, multisig.network
    multisig.connect(multisig.blocks)
    assert harness.request(SubmitTransfer(multisig.raw)) == txid(multisig.raw)
    if was_mined:
        multisig.connect([forge(network, "mined", multisig.blocks[-1], [multisig.raw])])
    harness.request(InvalidateBlock(multisig.blocks[-1].hash))
    assert (mempool(harness), harness.node._parts.ledger.mempool.shared) == ([], {})
    assert txid(multisig.raw) in harness.node.queries.pending
    multisig.connect([forge(network, "other", multisig.blocks[-2])])
    assert mempool(harness) == [multisig.raw]


def test_transfer_is_refused_after_a_rewind_during_its_signature_check(multisig):
    harness = multisig.harness
    multisig.connect(multisig.blocks)
    harness.held_back = (VerifyTransfers,)
    request = harness.start_request(SubmitTransfer(multisig.raw))
    harness.request(InvalidateBlock(multisig.blocks[-1].hash))
    harness.release()
    assert (harness.answers[request].code, mempool(harness)) == (multisig.refusal_code, [])


def test_every_multisig_signature_counts_towards_the_job_size(multisig, monkeypatch):
    """A job has room for ten signatures, and each transfer has two."""
    monkeypatch.setattr(signature_checks, "BATCH", 10)
    multisig.connect(multisig.blocks)
    multisig.harness.held_back = (VerifyTransfers,)
    multisig.peer().say("txs", [multisig.spend(sequence) for sequence in range(20)])
    assert [len(job.transfers) for job in multisig.harness.held] == [5]


def test_disconnected_transfers_in_transit_are_saved_at_a_stop():
    harness, raw = PeerHarness(PLAIN), pay(PLAIN, 0)
    block = forge(PLAIN, "block", genesis(PLAIN), [raw])
    harness.request(SubmitBlock(block.raw))
    harness.held_back = (Commit,)
    harness.start_request(InvalidateBlock(block.hash))
    assert mempool(harness) == []
    harness.feed(Stop())
    harness.release()
    assert mempool(PeerHarness(PLAIN, store=harness.store)) == [raw]


# --- mining


def mining_node():
    return PeerHarness(PLAIN, config=lambda rulebook: NodeConfig(rulebook, mine_to=BOB.key))


def latest_template(harness):
    return [effect for effect in harness.effects if isinstance(effect, StartMining)][-1].template


def mine(harness):
    latest = latest_template(harness)
    coinbase = latest.coinbase(BOB.key, bytes(32))
    nonce, _ = native.search(latest.header_prefix(coinbase, latest.time), latest.target, 0, 2**32)
    harness.feed(BlockMined(latest.block(coinbase, latest.time, nonce).raw))


def test_relayed_transfer_reaches_the_template_and_the_disk():
    harness, raw = mining_node(), pay(PLAIN, 0)
    harness.wait(200)  # nothing is left to save, so the timer for that has stopped
    harness.connect_peer().say("txs", [raw])
    harness.wait(61)
    assert [transfer.raw for transfer in latest_template(harness).transfers] == [raw]
    assert mempool(PeerHarness(PLAIN, store=harness.store)) == [raw]


def test_transfer_that_invalidates_a_mined_block_is_dropped():
    harness, good, forged = mining_node(), pay(PLAIN, 0), pay(PLAIN, 1)[:-64] + bytes(64)
    harness.request(SubmitTransfer(good))
    harness.held_back = (VerifyTransfers,)
    harness.start_request(SubmitTransfer(forged))
    harness.feed(TransfersVerified(harness.held.pop().job, (True,)))  # a faulty worker accepts the signature
    harness.wait(3)
    assert len(latest_template(harness).transfers) == 2
    mine(harness)
    assert (harness.node.queries.tip.height, mempool(harness)) == (0, [good])
    assert harness.node.queries.dropped(txid(forged)).reason == "invalid-in-block"
    warnings = [event.text for event in harness.events if isinstance(event, Notice) and event.level == "warning"]
    assert [wire.display_hash(txid(forged)) in text for text in warnings] == [True]
    mine(harness)
    assert (harness.node.queries.tip.height, mempool(harness)) == (1, [])


def test_invalid_submitted_block_drops_no_transfer():
    harness, raw = mining_node(), pay(PLAIN, 0)
    harness.request(SubmitTransfer(raw))
    harness.wait(3)
    assert (
        harness.request(SubmitBlock(forge(PLAIN, "twice", genesis(PLAIN), [raw, pay(PLAIN, 5)]).raw))
        == "bad-tx-sequence"
    )
    assert mempool(harness) == [raw]
