"""The applications that a manifest publishes, as the value `apps` of its extras."""

from __future__ import annotations

import zlib
from collections.abc import Mapping
from itertools import pairwise
from typing import Annotated, Final, TypeAlias

from msgspec import Meta, MsgspecError, msgpack

from pychain.apps.calls import NAME_PATTERN
from pychain.base.errors import DecodeError

MAX_UNPACKED_BYTES: Final = 8_000_000
"""The most bytes of all lists together before compression. A reader stops decompressing there."""

AppVersions: TypeAlias = tuple[tuple[int, bytes], ...]
"""The first height and the file of each version, by rising height. It is empty if the application was unpublished."""

_DECODER: Final = msgpack.Decoder(dict[Annotated[str, Meta(pattern=rf"^{NAME_PATTERN}\Z")], AppVersions])


def encode_apps(apps: Mapping[str, AppVersions]) -> bytes:
    """Encode and compress the lists of versions. Raises DecodeError if a reader would refuse their size."""
    data = msgpack.encode(dict(sorted(apps.items())))
    if len(data) > MAX_UNPACKED_BYTES:
        raise DecodeError(f"the applications have {len(data)} bytes, and at most {MAX_UNPACKED_BYTES} are allowed")
    return zlib.compress(data, 9)


def decode_apps(packed: bytes) -> dict[str, AppVersions]:
    """Returns the list of versions of each application. Raises DecodeError if they are malformed or too large."""
    stream = zlib.decompressobj()
    try:
        data = stream.decompress(packed, MAX_UNPACKED_BYTES + 1)
        if len(data) > MAX_UNPACKED_BYTES or not stream.eof:
            raise DecodeError(f"they are cut short, or have more than {MAX_UNPACKED_BYTES} bytes")
        apps = _DECODER.decode(data)
    except (zlib.error, MsgspecError, UnicodeError, RecursionError):
        raise DecodeError("they are not compressed lists of versions by name") from None
    for name, versions in apps.items():
        heights = [height for height, _ in versions]
        if heights[:1] not in ([], [1]) or any(before >= after for before, after in pairwise(heights)):
            raise DecodeError(f"the heights of '{name}' do not rise from 1")
    return apps
