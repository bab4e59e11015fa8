"""A block is final once its undo record is pruned or damaged, because the node can no longer disconnect it.

The node then keeps its chain, logs a warning and keeps running.
"""

from __future__ import annotations

import pytest

from pychain.api.errors import Code, RpcError
from pychain.chain.address import encode_address
from pychain.chain.spec import packaged_spec
from pychain.consensus.rulebook import Rulebook
from pychain.ledger.store import Batch, IndexRecord, Status
from pychain.node.events import Notice
from pychain.node.requests import InvalidateBlock, PreciousBlock, ReconsiderBlock, Refused
from pychain.sim.host import Host
from pychain.sim.world import World
from pychain.testing.chainspec.forge import genesis
from pychain.testing.chainspec.keys import signer
from pychain.testing.chainspec.network import Network
from pychain.wallet.keys import dev_key
from tests.support.puppet import PeerHarness, forge_chain

NETWORK = Network(allocations=((signer("alice").key, 10_000_000),))
ROOT = genesis(NETWORK)
MAIN = forge_chain(NETWORK, ROOT, 8)
FORK = forge_chain(NETWORK, MAIN[3], 6, "fork")
"""Blocks 5 to 10 of a heavier branch. To follow it, the node must disconnect blocks 5 to 8 of `MAIN`."""
FINAL_BLOCK_TEXT = "can no longer be disconnected, as its undo record is pruned or damaged"
ADDRESS = encode_address("dpyc", dev_key(9).public_key)


def tip(harness: PeerHarness) -> bytes:
    return harness.node.queries.tip.hash


def node_without_undo_records(*heights: int, record: bytes | None = None) -> PeerHarness:
    """Returns a restarted node on MAIN whose undo records of some blocks are missing, or are `record`."""
    harness = PeerHarness(NETWORK)
    harness.connect_chain_peer(MAIN).leave()
    undo = harness.store._visible_rows.undo
    for height in heights:
        del undo[MAIN[height - 1].hash]
        if record is not None:
            undo[MAIN[height - 1].hash] = record
    return PeerHarness(NETWORK, store=harness.store)


# --- a heavier branch


@pytest.mark.parametrize("lost_heights", [(5,), (7,), (1, 2, 3, 4, 5, 6, 7, 8)])
@pytest.mark.parametrize("record", [None, b"\x05torn"])
def test_heavier_branch_below_a_final_block_is_not_followed(
    lost_heights: tuple[int, ...], record: bytes | None
) -> None:
    harness = node_without_undo_records(*lost_heights, record=record)
    peer = harness.connect_chain_peer([*MAIN[:4], *FORK])
    assert harness.stopped is None
    assert not peer.closed
    assert tip(harness) == MAIN[-1].hash
    [warning] = harness.node.queries.warnings()
    assert "(block 10, " in warning
    assert FINAL_BLOCK_TEXT in warning
    assert [event.text for event in harness.events if isinstance(event, Notice) and event.level == "warning"] == [
        warning
    ]
    longer = forge_chain(NETWORK, MAIN[-1], 4, "longer")
    harness.connect_chain_peer([*MAIN, *longer])
    assert tip(harness) == longer[-1].hash, "the node still extends its own branch"
    assert harness.node.queries.warnings() == [], "the active branch is the heaviest now"


def test_branch_above_the_final_block_is_followed() -> None:
    harness = node_without_undo_records(1, 2, 3, 4)
    harness.connect_chain_peer([*MAIN[:4], *FORK])
    assert tip(harness) == FORK[-1].hash
    assert harness.node.queries.warnings() == []


# --- the operator's requests


def test_final_block_cannot_be_invalidated() -> None:
    harness = node_without_undo_records(1, 2, 3)
    for block in MAIN[:3]:
        answer = harness.request(InvalidateBlock(block.hash))
        assert isinstance(answer, Refused)
        assert (answer.code, FINAL_BLOCK_TEXT in answer.text) == ("final", True)
        assert tip(harness) == MAIN[-1].hash
    assert harness.request(InvalidateBlock(MAIN[3].hash)) is None
    assert tip(harness) == MAIN[2].hash
    assert harness.request(ReconsiderBlock(MAIN[3].hash)) is None
    assert tip(harness) == MAIN[-1].hash


def test_gap_in_undo_records_is_detected_during_the_rewind() -> None:
    """Only the lowest undo record is checked before the rewind begins."""
    harness = node_without_undo_records(6)
    answer = harness.request(InvalidateBlock(MAIN[3].hash))
    assert isinstance(answer, Refused)
    assert answer.code == "final"
    assert tip(harness) == MAIN[-1].hash
    assert harness.request(InvalidateBlock(MAIN[6].hash)) is None
    assert tip(harness) == MAIN[5].hash


def test_reconsidered_branch_below_a_final_block_is_not_followed() -> None:
    harness = PeerHarness(NETWORK)
    harness.connect_chain_peer(MAIN).leave()
    harness.connect_chain_peer([*MAIN[:4], *FORK]).leave()
    assert harness.request(InvalidateBlock(FORK[0].hash)) is None
    assert tip(harness) == MAIN[-1].hash
    del harness.store._visible_rows.undo[MAIN[4].hash]
    harness = PeerHarness(NETWORK, store=harness.store)
    assert harness.request(ReconsiderBlock(FORK[0].hash)) is None
    assert tip(harness) == MAIN[-1].hash
    assert len(harness.node.queries.warnings()) == 1


def test_invalid_mark_on_a_final_block_is_cleared_at_startup() -> None:
    """An interrupted invalidation leaves the store in this state."""
    harness = node_without_undo_records(1, 2, 3, 4, 5)
    store = harness.store
    record = next(record for record in store._visible_rows.index.values() if record.hash == MAIN[2].hash)
    marked = IndexRecord(*record[:3], record.status | Status.INVALID)
    store.commit(Batch(index=(marked,)))
    store.advance()
    for _ in range(2):
        harness = PeerHarness(NETWORK, store=store)
        harness.connect_chain_peer(MAIN).leave()
        assert tip(harness) == MAIN[-1].hash
        entry = harness.node.queries.entry(MAIN[2].hash)
        assert entry is not None
        assert not entry.invalid


def test_precious_block_wins_among_tips_of_equal_work() -> None:
    harness = PeerHarness(NETWORK)
    harness.connect_chain_peer(MAIN[:6]).leave()
    harness.connect_chain_peer([*MAIN[:4], *FORK[:2]]).leave()
    assert tip(harness) == MAIN[5].hash, "the tip that was seen first wins"
    for block in (FORK[1], MAIN[5], FORK[1]):
        assert harness.request(PreciousBlock(block.hash)) is None
        assert tip(harness) == block.hash
    assert harness.request(PreciousBlock(MAIN[0].hash)) is None
    assert tip(harness) == FORK[1].hash
    assert harness.request(PreciousBlock(bytes(32))) == Refused("not-found", "no such block")


# --- in a network


def pruned_minority() -> tuple[World, Host, Host]:
    """Returns two hosts that forked below the pruned height of the first one. The second has the heavier branch."""
    world = World(Rulebook(packaged_spec("dev")), 1)
    pruned, other = world.add("pruned"), world.add("other", ["pruned"])
    world.start()
    world.run_for(5)
    pruned.api.call("generatetoaddress", 5, ADDRESS)
    world.run_until(world.agree, 10)
    world.cut([pruned], [other])
    pruned.api.call("generatetoaddress", 20, ADDRESS)
    other.api.call("generatetoaddress", 30, ADDRESS)
    assert pruned.store.prune(20, 0) == 20
    world.heal()
    return world, pruned, other


def test_pruned_node_stays_on_its_lighter_branch_without_request_loops() -> None:
    world, pruned, other = pruned_minority()
    own_tip = pruned.node.queries.tip
    world.run_for(60)
    before = sum(pruned.node.queries.sent().messages.values())
    world.run_for(600)
    assert sum(pruned.node.queries.sent().messages.values()) - before < 100, "the node does not repeat its requests"
    assert pruned.node.queries.tip is own_tip
    assert not pruned.node.queries.sync().behind
    pruned.api.call("generatetoaddress", 1, ADDRESS)
    other.api.call("generatetoaddress", 1, ADDRESS)
    world.run_for(10)
    assert pruned.api.call("getconnectioncount") == 1
    pruned.crash()
    pruned.start()
    world.run_for(60)
    assert pruned.node.queries.tip.height == own_tip.height + 1
    assert len(pruned.node.queries.warnings()) == 1
    with pytest.raises(RpcError, match=FINAL_BLOCK_TEXT) as refused:
        pruned.api.call("invalidateblock", pruned.api.call("getblockhash", 10))
    assert refused.value.code == Code.MISC_ERROR
