"""Chain files: a written file is read back; a truncated, foreign or oversize one gives one clear line."""

from __future__ import annotations

import gzip
from io import BytesIO

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pychain.chain.spec import packaged_spec
from pychain.daemon.chain_file import ChainFileError, read_chain, write_chain
from tests.support.memory import peak_of

GENESIS = bytes(range(32))
MOST = 1_000


def written(blocks: list[bytes]) -> bytes:
    out = BytesIO()
    write_chain(out, GENESIS, blocks)
    return out.getvalue()


def read(data: bytes) -> list[bytes]:
    return list(read_chain(BytesIO(data), GENESIS, MOST))


@given(st.lists(st.binary(max_size=MOST), min_size=1, max_size=8))
def test_written_chain_file_is_read_back(blocks: list[bytes]) -> None:
    assert read(written(blocks)) == blocks


@given(st.lists(st.binary(min_size=1, max_size=20), min_size=1, max_size=4), st.data())
def test_truncated_file_is_reported(blocks: list[bytes], data: st.DataObject) -> None:
    whole = written(blocks)
    ends = {len(written(blocks[:count])) for count in range(len(blocks) + 1)}
    cut = data.draw(st.integers(0, len(whole)).filter(lambda cut: cut not in ends))
    with pytest.raises(ChainFileError, match="the file ends within record"):
        read(whole[:cut])


def test_foreign_damaged_or_compressed_file_is_reported() -> None:
    with pytest.raises(ChainFileError, match=r"not a chain of this network: .*00010203.*706b6c21"):
        read(b"pkl!" + bytes(100))
    with pytest.raises(ChainFileError, match=r"record 2 \(at byte 11\) is damaged"):
        read(written([b"one"]) + bytes(8))
    with pytest.raises(ChainFileError, match="the file is compressed"):
        read(gzip.compress(written([b"one"])))
    with pytest.raises(ChainFileError, match="this is a chain of the network 'race'"):
        read(packaged_spec("race").genesis_hash)
    with pytest.raises(ChainFileError, match="not a chain of this network"):
        read(b"pw\n")


def test_chain_without_blocks_is_read_back() -> None:
    assert read(written([])) == []


def test_oversized_record_is_refused_before_allocation() -> None:
    def oversize() -> None:
        with pytest.raises(ChainFileError, match=r"record 1 \(at byte 0\) has 4294967295 bytes.* 1000"):
            read(GENESIS[:4] + b"\xff" * 4 + bytes(50))

    assert peak_of(oversize) < 100_000
