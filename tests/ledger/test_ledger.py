"""The ledger without peers: it receives blocks, returns jobs, and reports why a block is invalid."""

from __future__ import annotations

import pytest

from pychain.base.time import Now
from pychain.chain.block import decode_block
from pychain.chain.header import HEADER_BYTES
from pychain.consensus.rulebook import Rulebook
from pychain.consensus.semantic import verify_blocks
from pychain.ledger import Ledger
from pychain.ledger.bodies import DECODED_BYTES
from pychain.ledger.events import BlockRefused, NewTip
from pychain.ledger.jobs import BlocksRead, BlocksVerified, Commit, CommitDone, Publish, ReadBlocks, VerifyBlocks
from pychain.ledger.memory_store import MemoryStore
from pychain.sim.entropy import SeededEntropy
from pychain.testing.chainspec.forge import genesis
from tests.node.test_libp2p_peers import NETWORK
from tests.support.builder import spec_of
from tests.support.puppet import forge_chain

RULEBOOK = Rulebook(spec_of(NETWORK))


def submit_and_run(ledger: Ledger, raws: list[bytes]) -> list[object]:
    """Submit blocks and run the ledger's jobs until it is idle. Returns the events that it published."""
    now, events = Now(0, RULEBOOK.spec.start_time + 10**6), []
    ledger.submit(raws)
    while (jobs := ledger.turn(now)) or ledger.wants_turn:
        for job in jobs:
            if isinstance(job, VerifyBlocks):
                ledger.take(
                    BlocksVerified(job.job, tuple(verify_blocks(RULEBOOK.spec, job.raws, heights=job.heights))), now
                )
            elif isinstance(job, Commit):
                ledger.store.commit(job.batch)
                ledger.store.advance()
                ledger.take(CommitDone(job.job), now)
            else:
                assert isinstance(job, Publish)
                events.append(job.event)
    return events


def test_submitted_chain_is_connected_and_stored() -> None:
    raws = [block.raw for block in forge_chain(NETWORK, genesis(NETWORK), 250)]
    store = MemoryStore()
    ledger = Ledger(RULEBOOK, store, SeededEntropy(1, "ledger"))
    events = submit_and_run(ledger, raws)
    assert isinstance(events[-1], NewTip)
    assert (ledger.tip.height, store.tip()) == (250, ledger.tip.hash)
    restarted = Ledger(RULEBOOK, store, SeededEntropy(2, "ledger"))
    assert restarted.tip.hash == ledger.tip.hash


@pytest.mark.parametrize(("offset", "code"), [(HEADER_BYTES - 1, "high-hash"), (-1, "bad-txnmrklroot")])
def test_invalid_block_is_reported_and_earlier_blocks_stay(offset: int, code: str) -> None:
    """One bit of the fifth block is flipped, either in its nonce or in its last transaction."""
    raws = [bytearray(block.raw) for block in forge_chain(NETWORK, genesis(NETWORK), 5)]
    raws[4][offset] ^= 1
    ledger = Ledger(RULEBOOK, MemoryStore(), SeededEntropy(1, "ledger"))
    refused = [event for event in submit_and_run(ledger, list(map(bytes, raws))) if isinstance(event, BlockRefused)]
    assert [event.code for event in refused] == [code]
    assert ledger.tip.height == 4


def test_damaged_body_is_readable_after_it_is_fetched_again() -> None:
    blocks = forge_chain(NETWORK, genesis(NETWORK), 3)
    store = MemoryStore()
    submit_and_run(Ledger(RULEBOOK, store, SeededEntropy(1, "ledger")), [block.raw for block in blocks])
    ledger = Ledger(RULEBOOK, store, SeededEntropy(2, "ledger"))  # a restarted ledger has no body in memory
    entry, bodies = ledger.tip, ledger.bodies
    # The first read finds the body damaged (None), and the second read succeeds.
    for read_result in (None, decode_block(blocks[-1].raw)):
        assert bodies.get_cached(entry.hash) is None
        bodies.prefetch([entry])
        (job,) = ledger.outbox.pop_effects()
        assert isinstance(job, ReadBlocks)
        assert bodies.on_read(BlocksRead(job.job, (read_result,)))
        assert bodies.is_damaged(entry) == (read_result is None)
        bodies.forget_damage(entry)
    assert bodies.get_cached(entry.hash) is not None


def test_only_the_latest_blocks_stay_in_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    blocks = forge_chain(NETWORK, genesis(NETWORK), 8)
    monkeypatch.setattr("pychain.ledger.bodies.RECENT_BYTES", 3 * (len(blocks[-1].raw) + DECODED_BYTES))
    ledger = Ledger(RULEBOOK, MemoryStore(), SeededEntropy(1, "ledger"))
    for block in blocks:
        submit_and_run(ledger, [block.raw])
    assert [ledger.bodies.get_cached(block.hash) is not None for block in blocks] == [False] * 5 + [True] * 3
