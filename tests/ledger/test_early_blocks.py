"""Early blocks are kept until their time comes, in a pool that stays small."""

from __future__ import annotations

from pychain.chain.header import Header, new_header
from pychain.ledger.early_blocks import EarlyBlock, EarlyBlocks

MAX_BLOCKS = 64
FUTURE_S = 100
NOW = 1_700_000_000


def header(time: int, nonce: int = 0) -> Header:
    return new_header(1, bytes(32), bytes(32), time, 0x207FFFFF, nonce)


def early(time: int, nonce: int = 0, raw: bytes | None = None) -> EarlyBlock:
    return EarlyBlock(header(time, nonce), 1, raw)


def test_early_block_is_returned_when_its_time_has_come() -> None:
    room = EarlyBlocks(FUTURE_S)
    later, sooner = early(NOW + 150), early(NOW + 120)
    assert room.next_wall_s() is None
    assert room.set_aside(later, NOW)
    assert room.set_aside(sooner, NOW)
    assert room.next_wall_s() == NOW + 20
    assert room.due(NOW + 19) == []
    assert room.due(NOW + 20) == [sooner]
    assert room.next_wall_s() == NOW + 50
    assert room.set_aside(sooner, NOW)
    assert room.due(NOW + 500) == [sooner, later]
    assert len(room) == 0


def test_block_too_far_ahead_is_not_kept() -> None:
    room = EarlyBlocks(FUTURE_S)
    assert room.set_aside(early(NOW + 2 * FUTURE_S), NOW)
    assert not room.set_aside(early(NOW + 2 * FUTURE_S + 1), NOW)
    assert len(room) == 1


def test_full_pool_refuses_new_blocks_but_adds_bodies_to_its_headers() -> None:
    room = EarlyBlocks(FUTURE_S)
    for nonce in range(MAX_BLOCKS):
        assert room.set_aside(early(NOW + 150, nonce), NOW)
    assert not room.set_aside(early(NOW + 150, MAX_BLOCKS), NOW)
    assert room.set_aside(early(NOW + 150, 5, b"body"), NOW)
    assert room.set_aside(early(NOW + 150, 5), NOW)
    assert len(room) == MAX_BLOCKS
    (body,) = [each.raw for each in room.due(NOW + 50) if each.raw is not None]
    assert body == b"body"
