"""Transfers from disconnected blocks return to the mempool as a simple model predicts, for any work budget."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from pychain.chain.block import Block, decode_block
from pychain.chain.transaction import Transfer
from pychain.consensus.state import ABSENT, Account
from pychain.ledger.mempool.disconnected import DisconnectedTransfers
from tests.support.vocabulary import ALICE, SHOP, Blocks

PAYMENTS = [ALICE.pay(SHOP, sequence=sequence, amount=amount) for sequence in range(4) for amount in (1, 2)]
"""Two conflicting payments for each sequence."""


def block_of(transfers: list[bytes], *, name: str) -> Block:
    return decode_block(Blocks().add(name, on="genesis", transfers=transfers).raw)


BLOCKS = [block_of(PAYMENTS[n % 8 :][: n % 4], name=f"variant {n}'s block") for n in range(12)]
"""Blocks with up to three of the payments. Several blocks can have the same payment."""


class FakeAccounts:
    """Alice's account has a sequence; no other account has sent anything."""

    def __init__(self, *, alices_sequence: int) -> None:
        self._sequence = alices_sequence

    def account(self, key: bytes) -> Account:
        return Account(10**6, self._sequence) if key == ALICE.key else ABSENT

    def accounts(self, keys: list[bytes]) -> list[Account]:
        return [self.account(key) for key in keys]


tip_changes = st.lists(
    st.tuples(st.lists(st.sampled_from(BLOCKS), max_size=3), st.lists(st.sampled_from(BLOCKS), max_size=3)), max_size=6
)
"""Tip changes, each a pair of the disconnected blocks and the connected blocks."""


def transfers_of(block: Block) -> list[Transfer]:
    return [each for each in block.transactions if isinstance(each, Transfer)]


@given(tip_changes, st.integers(0, 4), st.integers(1, 9))
def test_disconnected_transfers_return_unless_they_were_mined_again(
    reorgs: list[tuple[list[Block], list[Block]]], sequence: int, budget: int
) -> None:
    # The model is the list of disconnected blocks, and the set of txids that were mined since they were disconnected.
    pool = DisconnectedTransfers()
    mined: dict[bytes, None] = {}
    disconnected_blocks: dict[bytes, Block] = {}
    for disconnected, connected in reorgs:
        pool.on_tip_change(disconnected, connected)
        # Connected blocks matter only after some block was disconnected.
        if not (disconnected or disconnected_blocks):
            continue
        for block in reversed(disconnected):
            disconnected_blocks[block.hash] = block
            for each in block.txid_list():
                mined.pop(each, None)
        for block in connected:
            mined |= dict.fromkeys(block.txid_list())
    unconfirmed = [
        transfer
        for block in disconnected_blocks.values()
        for transfer in transfers_of(block)
        if transfer.txid not in mined
    ]

    # If the node stopped now, it would save the transfers of all disconnected blocks that are not yet processed.
    assert sorted(pool.raws()) == sorted(
        transfer.raw
        for block, is_disconnected in pool._unprocessed_blocks
        if is_disconnected
        for transfer in transfers_of(block)
    )

    # Empty the pool in slices of `budget`.
    returned: list[Transfer] = []
    conflicted: list[Transfer] = []
    for _ in range(1_000):
        if not pool:
            break
        valid, conflicting = pool.pop_transfers(budget, FakeAccounts(alices_sequence=sequence))
        returned += valid
        conflicted += conflicting
    assert not pool

    assert returned == [transfer for transfer in unconfirmed if transfer.sequence >= sequence]
    # A transfer below Alice's current sequence conflicts with a mined transfer.
    assert conflicted == [transfer for transfer in unconfirmed if transfer.sequence < sequence]
    assert list(pool.raws()) == []
