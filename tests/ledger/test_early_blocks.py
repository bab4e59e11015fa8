"""Blocks with a timestamp too far in the future wait in a small pool until the clock has caught up."""

from __future__ import annotations

from pychain.chain.header import Header, new_header
from pychain.ledger.early_blocks import EarlyBlock, EarlyBlocks

MAX_BLOCKS = 64
MAX_FUTURE_S = 100
NOW = 1_700_000_000


def header(time: int, nonce: int = 0) -> Header:
    return new_header(version=1, prev_hash=bytes(32), merkle_root=bytes(32), time=time, bits=0x207FFFFF, nonce=nonce)


def early_block(time: int, nonce: int = 0, raw: bytes | None = None) -> EarlyBlock:
    """Returns a block with this timestamp. Without `raw`, only its header is known."""
    return EarlyBlock(header(time, nonce), 1, raw)


def test_early_block_is_returned_when_its_time_has_come() -> None:
    pool = EarlyBlocks(MAX_FUTURE_S)
    later, sooner = early_block(NOW + 150), early_block(NOW + 120)
    assert pool.next_wall_s() is None
    assert pool.set_aside(later, NOW)
    assert pool.set_aside(sooner, NOW)
    assert pool.next_wall_s() == NOW + 20  # a block is due MAX_FUTURE_S before its timestamp
    assert pool.due(NOW + 19) == []
    assert pool.due(NOW + 20) == [sooner]
    assert pool.next_wall_s() == NOW + 50
    assert pool.set_aside(sooner, NOW)
    assert pool.due(NOW + 500) == [sooner, later]
    assert len(pool) == 0


def test_block_too_far_ahead_is_not_kept() -> None:
    pool = EarlyBlocks(MAX_FUTURE_S)
    assert pool.set_aside(early_block(NOW + 2 * MAX_FUTURE_S), NOW)
    assert not pool.set_aside(early_block(NOW + 2 * MAX_FUTURE_S + 1), NOW)
    assert len(pool) == 1


def test_full_pool_refuses_new_blocks_but_adds_bodies_to_its_headers() -> None:
    pool = EarlyBlocks(MAX_FUTURE_S)
    for nonce in range(MAX_BLOCKS):
        assert pool.set_aside(early_block(NOW + 150, nonce), NOW)
    assert not pool.set_aside(early_block(NOW + 150, MAX_BLOCKS), NOW)
    assert pool.set_aside(early_block(NOW + 150, 5, b"body"), NOW)
    assert pool.set_aside(early_block(NOW + 150, 5), NOW)
    assert len(pool) == MAX_BLOCKS
    (body,) = [each.raw for each in pool.due(NOW + 50) if each.raw is not None]
    assert body == b"body"
