"""A node warns while a block that its own balances or sequences have refused has more work than its tip.

`connect(store, new)` starts a ledger on the store, gives it the blocks `new`, and returns it. Each call is a restart.
"""

import pytest

from pychain.chain.block import decode_block
from pychain.consensus.state import Account
from pychain.ledger.memory_store import MemoryStore
from pychain.ledger.store import Batch
from tests.daemon.store.sample_chain import NETWORK, PAYER, blocks, connect
from tests.support.vocabulary import Blocks


@pytest.mark.parametrize("damaged", [Account(balance=5, sequence=0), Account(balance=10**12, sequence=1)])
def test_warning_lasts_over_a_restart_until_the_tip_has_as_much_work(damaged: Account) -> None:
    _, block_with_payments, empty_block, *_ = blocks()
    store = MemoryStore()
    connect(store, [])  # stores genesis

    # The payer's stored balance is too low, or its sequence too high, so the node refuses the valid block 1.
    store.commit(Batch(accounts={PAYER.public_key: damaged}))
    store.advance()  # makes the commit visible to reads

    # Each `connect` restarts the ledger. The first run receives the blocks, and the second only reads the store.
    for new_blocks in ([block_with_payments, empty_block], []):
        (warning,) = connect(store, new_blocks).suspects.warnings()
        assert warning.text.startswith("block 1 ")
        assert "pychain chain reindex" in warning.text

    # Another block 1 gives the tip as much work as the refused block has.
    competitor = Blocks("genesis - b1", NETWORK)["b1"]
    assert connect(store, [decode_block(competitor.raw)]).suspects.warnings() == []


def test_other_invalid_blocks_cause_no_warning() -> None:
    _, block_1, block_2, *_ = blocks()
    store = MemoryStore()
    ledger = connect(store, [block_1, block_2])

    # The operator invalidates block 2, and the ledger's commit is written.
    ledger.stored_rules.invalidate(ledger.tip)
    ledger.commit(at_once=True)
    store.commit(ledger.outbox.pop_effects()[0].batch)
    store.advance()
    restarted = connect(store, [])
    assert (restarted.tip.height, restarted.suspects.warnings()) == (1, [])

    # A block that claims too large a reward is invalid whatever the balances are.
    greedy = Blocks("genesis", NETWORK).add("greedy", on="genesis", claim=10**12)
    assert connect(MemoryStore(), [decode_block(greedy.raw)]).suspects.warnings() == []
