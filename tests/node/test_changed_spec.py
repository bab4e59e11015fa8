"""A node that starts with another chain spec refuses to start, or ends on a chain that this spec accepts."""

from __future__ import annotations

import msgspec
import pytest

from pychain.base.errors import ConfigError
from pychain.chain.hashes import hash_hex
from pychain.chain.header import decode_header
from pychain.ledger.store import Batch
from pychain.ledger.template import BlockTemplate
from pychain.ledger.upgrade_record import TABLE
from pychain.node.effects import Commit, ReadBlocks
from pychain.node.events import BlockRefused
from pychain.node.inputs import Stop
from pychain.node.requests import GetTemplate, InvalidateBlock, ReconsiderBlock, SubmitBlock, SubmitHeader
from pychain.testing.chainspec.forge import Forged, forge
from pychain.testing.chainspec.network import Network
from tests.support.puppet import PeerHarness, forge_chain
from tests.support.upgrades import (
    PAYER,
    PLAIN,
    ROOT,
    SHARED_FROM_THE_START,
    funding_block,
    logged_warnings,
    restarted,
    shared_payment,
    submit,
    tip,
    upgraded,
    warnings,
)

UPGRADE_AT_5 = upgraded({"height": 5, "max_block_bytes": 100_000})
UPGRADE_AT_500 = upgraded({"height": 500, "max_block_bytes": 100_000})
TRUNK = forge_chain(PLAIN, ROOT, 4)
"""Blocks 1 to 4, which are valid with and without the upgrade."""
UNMARKED = forge_chain(PLAIN, TRUNK[-1], 6, "unmarked")
"""Blocks 5 to 10 under the old rules. Block 5 lacks the mark that an upgrade requires in its first coinbase."""
MARKED = forge_chain(UPGRADE_AT_5, TRUNK[-1], 3, "marked")
"""Blocks 5 to 7 under the upgraded rules."""
HARDER_BITS = 0x2000FFFF


def retarget_at(height: int, rule: str = "fixed", bits: int = HARDER_BITS) -> Network:
    return upgraded({"height": height, "retarget": {"bits": bits, "half_life_s": 7200, "params": {}, "rule": rule}})


def node_with(network: Network, *blocks: Forged) -> PeerHarness:
    return submit(PeerHarness(network), blocks)


def as_written_by_0_3(harness: PeerHarness) -> PeerHarness:
    """Drop the fields of the stored table that version 0.3 did not have."""
    version, rules, *_ = msgspec.msgpack.decode(harness.store.table(TABLE) or b"")
    harness.store.commit(Batch(tables={TABLE: msgspec.msgpack.encode([version, rules])}))
    harness.store.advance()
    return harness


# --- the spec has a new upgrade


def test_warning_reports_how_many_blocks_were_disconnected_and_why() -> None:
    harness = restarted(node_with(PLAIN, *TRUNK, *UNMARKED), UPGRADE_AT_5)
    assert tip(harness) == TRUNK[-1].hash
    (warning,) = warnings(harness)
    assert "disconnected 6 blocks (5 to 10)" in warning
    assert "upgrade at block 5 (max_block_bytes)" in warning
    assert logged_warnings(harness) == [warning]
    assert warnings(restarted(harness, UPGRADE_AT_5)) == [], "the next start disconnects nothing"


def test_future_upgrade_disconnects_nothing() -> None:
    harness = restarted(node_with(PLAIN, *TRUNK, *UNMARKED), UPGRADE_AT_500)
    assert (tip(harness), warnings(harness)) == (UNMARKED[-1].hash, [])


def test_warning_survives_a_crash_before_the_disconnection() -> None:
    store = node_with(PLAIN, *TRUNK, *UNMARKED).store
    # The node cannot disconnect blocks while its reads are held back.
    crashed = PeerHarness(UPGRADE_AT_5, store=store, held_back=(ReadBlocks,))
    assert tip(crashed) == UNMARKED[-1].hash
    harness = restarted(crashed, UPGRADE_AT_5)
    assert tip(harness) == TRUNK[-1].hash
    assert "disconnected 6 blocks" in warnings(harness)[0]


def test_template_waits_until_invalid_blocks_are_disconnected() -> None:
    harness = PeerHarness(UPGRADE_AT_5, store=node_with(PLAIN, *TRUNK, *UNMARKED).store, held_back=(ReadBlocks,))
    request = harness.start_request(GetTemplate())
    harness.wait(5)
    assert request not in harness.answers
    harness.release()
    template = harness.answers[request]
    assert isinstance(template, BlockTemplate)
    assert template.height == 5


@pytest.mark.parametrize("is_table_of_0_3", [False, True])
def test_corrected_upgrade_height_restores_the_disconnected_blocks(is_table_of_0_3: bool) -> None:
    mistyped = restarted(node_with(PLAIN, *TRUNK, *UNMARKED), UPGRADE_AT_5)
    harness = restarted(as_written_by_0_3(mistyped) if is_table_of_0_3 else mistyped, UPGRADE_AT_500)
    assert (tip(harness), warnings(harness)) == (UNMARKED[-1].hash, [])


def test_mistyped_height_is_revertible_after_mining_by_invalidateblock() -> None:
    mistyped = submit(restarted(node_with(PLAIN, *TRUNK, *UNMARKED), UPGRADE_AT_5), MARKED)
    with pytest.raises(ConfigError, match=f"invalidateblock {hash_hex(MARKED[0].hash)}"):
        restarted(mistyped, UPGRADE_AT_500)
    assert mistyped.request(InvalidateBlock(MARKED[0].hash)) is None
    assert tip(restarted(mistyped, UPGRADE_AT_500)) == UNMARKED[-1].hash


@pytest.mark.parametrize("is_table_of_0_3", [False, True])
def test_reconsiderblock_cannot_restore_a_chain_that_the_spec_refuses(is_table_of_0_3: bool) -> None:
    harness = restarted(node_with(PLAIN, *TRUNK, *UNMARKED), UPGRADE_AT_5)
    harness = restarted(as_written_by_0_3(harness) if is_table_of_0_3 else harness, UPGRADE_AT_5)
    assert harness.request(ReconsiderBlock(UNMARKED[-1].hash)) is None
    assert tip(harness) == TRUNK[-1].hash


def test_stored_side_branch_block_is_refused_by_the_new_spec() -> None:
    other = forge(PLAIN, "other", TRUNK[-1])
    harness = restarted(node_with(PLAIN, *TRUNK, *UNMARKED, other), UPGRADE_AT_5)
    assert tip(harness) == harness.node.queries.best_header.hash == TRUNK[-1].hash
    assert [event for event in harness.events if isinstance(event, BlockRefused)] == [], (
        "the node did not try to connect the block"
    )


def test_pruned_node_that_cannot_rewind_refuses_to_start() -> None:
    harness = node_with(PLAIN, *TRUNK, *UNMARKED)
    assert harness.store.prune(below=7, keep_bytes=0)
    with pytest.raises(ConfigError, match=r"rules change at block 5, but the blocks since then are pruned"):
        restarted(harness, UPGRADE_AT_5)


def test_unmarked_blocks_from_an_older_version_are_disconnected() -> None:
    """Version 0.2 ignores the stored table, so the table is no proof that the block has the mark."""
    table = node_with(UPGRADE_AT_5, *TRUNK).store.table(TABLE)
    harness = node_with(PLAIN, *TRUNK, *UNMARKED)
    harness.store.commit(Batch(tables={TABLE: table or b""}))
    harness.store.advance()
    assert tip(restarted(harness, UPGRADE_AT_5)) == TRUNK[-1].hash


# --- headers


def test_retarget_rule_from_block_1_refuses_the_whole_chain() -> None:
    harness = restarted(node_with(PLAIN, *TRUNK), retarget_at(1))
    assert tip(harness) == ROOT.hash
    assert "disconnected 4 blocks (1 to 4)" in warnings(harness)[0]
    assert harness.request(ReconsiderBlock(TRUNK[0].hash)) is None
    assert tip(harness) == ROOT.hash
    assert tip(restarted(harness, PLAIN)) == TRUNK[-1].hash


def test_retarget_rule_adopted_unchecked_by_0_3_is_checked() -> None:
    harness = node_with(PLAIN, *TRUNK)
    harness.store.commit(Batch(tables={TABLE: PeerHarness(retarget_at(1)).store.table(TABLE) or b""}))
    harness.store.advance()
    assert tip(restarted(as_written_by_0_3(harness), retarget_at(1))) == ROOT.hash


def test_new_retarget_rule_may_refuse_only_a_later_header() -> None:
    """Under asert the bits stay the same while the blocks come on time."""
    early = forge(PLAIN, "early", TRUNK[-1], time=TRUNK[-1].time + 1)
    harness = restarted(
        node_with(PLAIN, *TRUNK, early, *forge_chain(PLAIN, early, 2)), retarget_at(height=1, rule="asert", bits=0)
    )
    assert tip(harness) == early.hash
    assert "block 6 does not follow its upgrade at block 1 (retarget)" in warnings(harness)[0]


def test_headers_without_bodies_are_rechecked_under_a_new_retarget_rule() -> None:
    """The blocks have the new mark and the old bits, so only their headers show that they are invalid."""
    new = retarget_at(5)
    wrong = forge_chain(new, TRUNK[-1], 3, "old bits")
    harness = node_with(PLAIN, *TRUNK)
    harness.connect_peer().announce(*wrong)
    assert harness.node.queries.best_header.hash == wrong[-1].hash
    harness = restarted(harness, new)
    assert harness.request(SubmitBlock(wrong[0].raw)) == "duplicate-invalid"
    assert harness.node.queries.best_header.hash == TRUNK[-1].hash
    submit(harness, [forge(new, "new bits", TRUNK[-1], bits=HARDER_BITS)])
    assert harness.node.queries.tip.height == 5


def test_headers_are_rechecked_when_a_retarget_rule_is_removed() -> None:
    harness = node_with(retarget_at(5), *TRUNK)
    harder = forge(PLAIN, "new bits and no mark", TRUNK[-1], bits=HARDER_BITS)
    assert harness.request(SubmitHeader(decode_header(harder.header))) is None
    assert harness.node.queries.best_header.hash == harder.hash
    assert restarted(harness, PLAIN).request(SubmitBlock(harder.raw)) == "duplicate-invalid"


# --- block sizes and shared accounts from block 1


def test_smaller_size_limit_refuses_the_first_oversized_block() -> None:
    large = forge(
        PLAIN, "large", TRUNK[-1], [PAYER.transfer(PLAIN.genesis_hash, 0, ROOT.hash, amount=1, fee=0, memo=bytes(500))]
    )
    harness = node_with(PLAIN, *TRUNK, large, *forge_chain(PLAIN, large, 1))
    assert restarted(harness, upgraded({"height": 1, "max_block_bytes": len(large.raw)})).node.queries.tip.height == 6
    smaller = upgraded({"height": 1, "max_block_bytes": len(large.raw) - 1})
    assert tip(restarted(harness, smaller)) == TRUNK[-1].hash
    harness.store.prune(below=3, keep_bytes=0)
    with pytest.raises(ConfigError, match="cannot check block 1, because it is pruned"):
        restarted(harness, smaller)


SHARED = upgraded(SHARED_FROM_THE_START)
FUNDING = funding_block()
PAID = forge(SHARED, "paid", FUNDING, [shared_payment()])


@pytest.mark.parametrize("network", [PLAIN, upgraded({"height": 3, "shared_accounts": True})])
def test_shared_accounts_cannot_be_disabled_after_a_payment(network: Network) -> None:
    harness = node_with(SHARED, FUNDING, PAID)
    with pytest.raises(ConfigError, match=r"a shared account has paid in block 2 .* `shared_accounts = 1`"):
        restarted(harness, network)
    harness.store.prune(below=3, keep_bytes=0)
    with pytest.raises(ConfigError, match="block 1 is pruned"):
        restarted(harness, network)


def test_shared_payment_on_a_side_branch_is_refused_on_connection() -> None:
    empty = forge_chain(PLAIN, FUNDING, 2, "empty")
    harness = restarted(node_with(SHARED, FUNDING, PAID, *empty), PLAIN)
    assert harness.request(InvalidateBlock(empty[0].hash)) is None
    assert tip(harness) == FUNDING.hash
    assert tip(restarted(harness, SHARED)) == PAID.hash


# --- the spec lacks an upgrade


def test_passed_upgrade_cannot_be_removed_from_the_spec() -> None:
    assert tip(restarted(node_with(UPGRADE_AT_5, *TRUNK), PLAIN)) == TRUNK[-1].hash
    with pytest.raises(ConfigError, match="changed its rules at block 5"):
        restarted(node_with(UPGRADE_AT_5, *TRUNK, MARKED[0]), PLAIN)


def test_marked_side_branch_is_refused_on_connection() -> None:
    longer = forge_chain(PLAIN, TRUNK[1], 2, "longer")
    harness = node_with(UPGRADE_AT_5, *TRUNK, *MARKED)
    assert harness.request(InvalidateBlock(TRUNK[2].hash)) is None
    harness = restarted(submit(harness, longer), PLAIN)
    assert harness.request(ReconsiderBlock(TRUNK[2].hash)) is None
    assert harness.node.queries.tip.height == 4


def test_unmarked_block_becomes_valid_when_the_upgrade_is_postponed() -> None:
    harness = node_with(UPGRADE_AT_5, *TRUNK)
    assert harness.request(SubmitBlock(UNMARKED[0].raw)) == "bad-cb-mark"
    assert restarted(harness, UPGRADE_AT_500).request(SubmitBlock(UNMARKED[0].raw)) is None


# --- invalidateblock


@pytest.mark.parametrize("is_table_of_0_3", [False, True])
def test_upgrade_is_reverted_by_invalidateblock_and_the_earlier_spec(is_table_of_0_3: bool) -> None:
    harness = node_with(UPGRADE_AT_5, *TRUNK, *MARKED)
    assert harness.request(InvalidateBlock(MARKED[0].hash)) is None
    harness = restarted(as_written_by_0_3(harness) if is_table_of_0_3 else harness, PLAIN)
    assert (tip(harness), warnings(harness)) == (TRUNK[-1].hash, [])


@pytest.mark.parametrize("height", [2, 5, 8])
@pytest.mark.parametrize("has_bodies", [True, False])
def test_invalidateblock_survives_any_change_of_the_spec(height: int, has_bodies: bool) -> None:
    chain = [*TRUNK, *UNMARKED]
    harness = node_with(PLAIN, *chain[: 10 if has_bodies else 1])
    harness.connect_peer().announce(*chain)
    assert harness.request(InvalidateBlock(chain[height - 1].hash)) is None
    for network in (SHARED, UPGRADE_AT_5, UPGRADE_AT_500, retarget_at(1), PLAIN):
        harness = restarted(harness, network)
    assert harness.node.queries.best_header.height == height - 1
    assert harness.request(ReconsiderBlock(chain[height - 1].hash)) is None
    assert harness.node.queries.best_header.height == 10


def test_start_with_an_unchanged_spec_writes_nothing() -> None:
    harness = node_with(UPGRADE_AT_5, *TRUNK, *MARKED)
    assert PeerHarness(UPGRADE_AT_5, store=harness.store, held_back=(Commit,)).held == []


def test_waiting_template_request_is_answered_at_a_stop() -> None:
    harness = PeerHarness(UPGRADE_AT_5, store=node_with(PLAIN, *TRUNK, *UNMARKED).store, held_back=(ReadBlocks,))
    request = harness.start_request(GetTemplate())
    harness.feed(Stop())
    harness.release()
    assert request in harness.answers
