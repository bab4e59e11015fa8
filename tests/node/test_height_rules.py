"""Height-dependent rules follow the block's own height: in activation, in templates and in pushed blocks."""

from __future__ import annotations

import pytest

from pychain.ledger.template import BlockTemplate
from pychain.node.requests import GetTemplate, InvalidateBlock, SubmitBlock
from pychain.testing.chainspec.forge import forge
from tests.support.puppet import PeerHarness, forge_chain
from tests.support.upgrades import (
    PAYER,
    PLAIN,
    ROOT,
    SHARED_FROM_THE_START,
    funding_block,
    shared_payment,
    submit,
    tip,
    upgraded,
)

SHARED = upgraded(SHARED_FROM_THE_START)


def test_premature_payment_on_a_side_branch_is_refused_although_the_tip_is_past_the_timelock() -> None:
    """The timelock has expired at the active tip, but the payment is in block 2 of another branch."""
    funding = funding_block(locked_until=4)
    active = forge_chain(SHARED, funding, 5)
    premature = forge(SHARED, "early", funding, [shared_payment(locked_until=4)])
    harness = submit(PeerHarness(SHARED), [funding, *active, premature])
    assert harness.request(InvalidateBlock(active[0].hash)) is None
    assert tip(harness) == funding.hash


def test_mature_payment_on_a_side_branch_is_accepted_although_the_tip_is_before_the_timelock() -> None:
    """The active tip is at height 2, and the payment is in block 4 of another branch."""
    funding = funding_block(locked_until=4)
    active, other = forge_chain(SHARED, funding, 1), forge_chain(SHARED, funding, 2, "other")
    paid = forge(SHARED, "paid", other[-1], [shared_payment(locked_until=4)])
    harness = submit(PeerHarness(SHARED), [funding, *active])
    with harness.simultaneous_inputs():
        for block in (*other, paid):
            harness.start_request(SubmitBlock(block.raw))
    assert tip(harness) == paid.hash


@pytest.mark.parametrize("limit", range(1_000, 1_160, 16))
def test_upgrade_template_fits_the_new_size_including_the_mark(limit: int) -> None:
    """The limits cover the length of one transfer, so for some of them the mark decides whether the last one fits."""
    network = upgraded({"height": 2, "max_block_bytes": limit})
    harness = submit(PeerHarness(network), forge_chain(network, ROOT, 1))
    peer = harness.connect_peer(ready=False)
    peer.greet(named={"upgrades": [[2, network.rules_at(2).mark]]})
    peer.say(
        "txs", [PAYER.transfer(PLAIN.genesis_hash, sequence, ROOT.hash, amount=1, fee=1000) for sequence in range(12)]
    )
    template = harness.request(GetTemplate())
    assert isinstance(template, BlockTemplate)
    block = template.block(template.coinbase(bytes(32), bytes(100)), template.time, 0)
    assert limit - 200 < len(block.raw) <= limit


def test_blocks_are_pushed_under_the_rules_of_their_own_height() -> None:
    """The block has the mark, a shared payment, and more bytes than block 1 may have."""
    small = {"height": 1, "max_block_bytes": 350}
    network = upgraded(small, {"height": 2, "max_block_bytes": 5_000}, {"height": 2, "shared_accounts": True})
    harness = submit(PeerHarness(network), [funding_block()])
    listener = harness.connect_peer(ready=False)
    # The peer copies the named values of the node's hello, so it lists the same upgrades.
    listener.greet(named=harness.connect_peer(ready=False).all("hello")[0][-1])
    listener.say("push_blocks", True)
    block = forge(network, "marked", funding_block(), [shared_payment()])
    assert len(block.raw) > 350
    submit(harness, [block])
    assert [fields[0] for fields in listener.all("compact_block")] == [block.header]
