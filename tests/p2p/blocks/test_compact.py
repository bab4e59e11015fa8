"""Rebuilding compact blocks from a pool of transactions."""

from __future__ import annotations

from hashlib import sha256
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pychain import native
from pychain.chain.block import decode_block
from pychain.p2p.blocks.compact import PartialBlock, compact_block
from pychain.p2p.messages import CompactBlock
from pychain.testing.chainspec.forge import forge, genesis
from pychain.testing.chainspec.keys import signer
from pychain.testing.chainspec.network import Network

POOL = [sha256(number.to_bytes(4, "big")).digest() for number in range(4_000)]
"""Transaction ids. Each transaction is its id reversed, because these tests never parse it."""
ABSENT = [sha256(txid).digest() for txid in POOL[:5]]
HEADER = bytes(80)


def partial_block(txids: list[bytes], nonce: int) -> PartialBlock:
    key = sha256(HEADER + nonce.to_bytes(8, "little")).digest()[:16]
    return PartialBlock(CompactBlock(HEADER, nonce, native.short_ids(key, b"".join(txids)), ()))


@given(
    st.lists(st.integers(0, len(POOL) - 1), unique=True, max_size=30),
    st.lists(st.sampled_from(ABSENT), unique=True),
    st.integers(0, 2**64 - 1),
    st.randoms(use_true_random=False),
)
def test_fill_finds_every_transaction_that_is_in_the_pool(
    indexes: list[int], absent: list[bytes], nonce: int, random: Random
) -> None:
    txids = [POOL[index] for index in indexes] + absent
    random.shuffle(txids)
    block = partial_block(txids, nonce)
    fetched: list[bytes] = []

    def fetch(txid: bytes) -> bytes:
        fetched.append(txid)
        return txid[::-1]

    assert block.fill(bytearray().join(POOL), fetch)
    assert sorted(fetched) == sorted(POOL[index] for index in indexes)
    assert block.missing == [position for position, txid in enumerate(txids) if txid in absent]
    block.complete([txid[::-1] for txid in absent])


@pytest.mark.parametrize("pool", [POOL, []])
def test_duplicate_short_id_makes_fill_fail(pool: list[bytes]) -> None:
    assert not partial_block([POOL[0], POOL[1], POOL[0]], 1).fill(b"".join(pool), lambda txid: txid)


@given(st.sets(st.integers(1, 5)))
def test_block_is_rebuilt_with_any_set_of_prefilled_transactions(prefilled: set[int]) -> None:
    network = Network()
    transfers = [signer("alice").transfer(network.genesis_hash, sequence, bytes(32), amount=1) for sequence in range(5)]
    block = decode_block(forge(network, "b", genesis(network), transfers).raw)
    pool = {
        each.txid: each.raw
        for position, each in enumerate(block.transactions)
        if position and position not in prefilled
    }
    rebuilt = PartialBlock(compact_block(block, 7, sorted(prefilled)))
    assert rebuilt.fill(b"".join(pool), pool.get)
    assert rebuilt.block() == block
