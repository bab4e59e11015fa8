"""Double SHA-256, merkle roots and the nonce search in Python, using hashlib."""

from __future__ import annotations

from collections.abc import Sequence
from hashlib import sha256

from pychain.native._arguments import (
    HASH_SIZE,
    HEADER_SIZE,
    Bytes,
    Offsets,
    as_bytes,
    bad_offset_error,
    check_search_range,
    merkle_leaves,
    message_offsets,
    require_records,
    require_size,
    version_words,
)
from pychain.native.stop import StopFlag

POLL = 1024  # hashes between two checks of the stop flag: about a millisecond


def _double(data: bytes) -> bytes:
    return sha256(sha256(data).digest()).digest()


def sha256d(data: Bytes) -> bytes:
    """Returns the double SHA-256 of `data` (32 bytes)."""
    return _double(as_bytes(data, "data"))


def sha256d_many(buffer: Bytes, offsets: Offsets) -> bytes:
    """Returns the concatenated double hashes of the messages `buffer[offsets[i]:offsets[i + 1]]`."""
    buffer, offsets = message_offsets(buffer, offsets)
    for index, offset in enumerate(offsets):
        if offset > len(buffer) or (index > 0 and offset < offsets[index - 1]):
            raise bad_offset_error(offsets, index, len(buffer))
    return b"".join(_double(buffer[offsets[i] : offsets[i + 1]]) for i in range(len(offsets) - 1))


def sha256d_records(buffer: Bytes, size: int) -> bytes:
    """Returns the concatenated double hashes of the records of `size` bytes in `buffer`."""
    buffer = require_records(buffer, size)
    return b"".join(_double(buffer[at : at + size]) for at in range(0, len(buffer), size))


def header_hash(header: Bytes) -> bytes:
    """Returns the hash of an 80-byte block header, in internal byte order."""
    return _double(require_size(header, HEADER_SIZE, "header"))


def merkle_root_checked(hashes: Bytes) -> tuple[bytes, bool]:
    """Returns the merkle root of the concatenated 32-byte `hashes`, and whether the tree is mutated.

    A tree is mutated (CVE-2012-2459) if nodes 2i and 2i + 1 of some level are equal before an odd last node is paired
    with itself. Another list of leaves then has the same root.
    """
    hashes = merkle_leaves(hashes)
    level = [hashes[at : at + HASH_SIZE] for at in range(0, len(hashes), HASH_SIZE)]
    mutated = False
    while len(level) > 1:
        mutated |= any(left == right for left, right in zip(level[::2], level[1::2], strict=False))
        if len(level) % 2:
            level.append(level[-1])
        level = [_double(left + right) for left, right in zip(level[::2], level[1::2], strict=True)]
    return level[0], mutated


def merkle_root(hashes: Bytes) -> bytes:
    """Returns the merkle root of the concatenated 32-byte `hashes`. There must be at least one."""
    return merkle_root_checked(hashes)[0]


def scan(
    header: Bytes, versions: Sequence[int] | None, target: int, start: int, count: int, stop: StopFlag | None, room: int
) -> tuple[list[tuple[int, int]], int]:
    """Search a nonce range until `room` hashes meet the target.

    Returns the hits as (nonce, index into `versions`), and the number of hashes tried.
    """
    header = require_size(header, HEADER_SIZE, "header")
    words = [header[:4]] if versions is None else [word.to_bytes(4, "little") for word in version_words(versions)]
    check_search_range(target, start, count)
    hits: list[tuple[int, int]] = []
    poll_nonces = POLL // len(words)
    for done in range(count):
        if stop is not None and done % poll_nonces == 0 and stop.is_set():
            return hits, done * len(words)
        nonce = start + done
        for index, word in enumerate(words):
            trial = word + header[4:76] + nonce.to_bytes(4, "little")
            if int.from_bytes(_double(trial), "little") <= target:
                hits.append((nonce, index))
                if len(hits) == room:
                    return hits, done * len(words) + index + 1
    return hits, count * len(words)


def search(header: Bytes, target: int, start: int, count: int, stop: StopFlag | None = None) -> tuple[int | None, int]:
    """Search `count` nonces from `start` on for one that gives `header` a hash <= `target`.

    The header's own nonce is ignored, and the range must end at or before 2^32. Returns the first such nonce and the
    number of nonces tried. The nonce is None if there is none in the range or if `stop` was set.
    """
    hits, done = scan(header, None, target, start, count, stop, room=1)
    return (hits[0][0] if hits else None), done


def search_all(
    header: Bytes, target: int, start: int, count: int, stop: StopFlag | None = None
) -> tuple[list[int], int]:
    """Like `search`, but returns every nonce of the range that meets the target, in ascending order."""
    hits, done = scan(header, None, target, start, count, stop, room=count + 1)
    return [nonce for nonce, _ in hits], done


def search_rolling(
    header: Bytes, versions: Sequence[int], target: int, start: int, count: int, stop: StopFlag | None = None
) -> tuple[tuple[int, int] | None, int]:
    """Like `search`, but also rolls the header's version. Returns the first (nonce, version) and the hashes tried.

    Each nonce is tried with all `versions` (at most `MAX_VERSIONS`) before the next nonce.
    """
    hits, done = scan(header, versions, target, start, count, stop, room=1)
    return ((hits[0][0], versions[hits[0][1]]) if hits else None), done
