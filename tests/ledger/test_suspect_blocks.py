"""A node warns while a block that its own balances or sequences have refused has more work than its tip."""

import pytest

from pychain.chain.block import decode_block
from pychain.consensus.state import Account
from pychain.ledger.memory_store import MemoryStore
from pychain.ledger.store import Batch
from pychain.testing.chainspec.forge import forge, genesis
from tests.daemon.store.sample_chain import NETWORK, PAYER, blocks, connect


@pytest.mark.parametrize("damaged", [Account(balance=5, sequence=0), Account(balance=10**12, sequence=1)])
def test_warning_lasts_over_a_restart_until_the_tip_has_as_much_work(damaged):
    store = MemoryStore()
    connect(store, [])
    store.commit(Batch(accounts={PAYER.public_key: damaged}))
    store.advance()
    for new in (blocks()[1:3], []):
        (warning,) = connect(store, new).suspects.warnings()
        assert warning.startswith("block 1 ")
        assert "pychain chain reindex" in warning
    assert connect(store, [decode_block(forge(NETWORK, "own", genesis(NETWORK)).raw)]).suspects.warnings() == []


def test_other_invalid_blocks_cause_no_warning():
    store = MemoryStore()
    ledger = connect(store, blocks()[1:3])
    ledger.stored_rules.invalidate(ledger.tip)
    ledger.commit(at_once=True)
    store.commit(ledger.outbox.pop_effects()[0].batch)
    store.advance()
    restarted = connect(store, [])
    assert (restarted.tip.height, restarted.suspects.warnings()) == (1, [])
    greedy = forge(NETWORK, "greedy", genesis(NETWORK), claim=10**12)
    assert connect(MemoryStore(), [decode_block(greedy.raw)]).suspects.warnings() == []
