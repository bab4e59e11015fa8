"""Formats of stored data: each has a name and a version, which grows when an older program could not read the data.

Documents are JSON with both in front: `{"format": "pychain-transfer", "version": 1, ...}`.
"""

from __future__ import annotations

import re
from codecs import BOM_UTF8
from typing import TypeVar

import msgspec

from pychain.base.errors import DecodeError
from pychain.base.input import plainly, text_of
from pychain.base.text import MAX_NAME

T = TypeVar("T")

_PLACE = re.compile(r" \(byte (\d+)\)")
_CUT = "Input data was truncated"
"""What msgspec says."""


class NewerFormatError(DecodeError):
    """Data that only a later version can read. It is whole, so nothing may be written over it."""

    def __init__(self, what: str, version: int) -> None:
        super().__init__(f"{what} written by a newer pychain (format {version})")
        self.version = version


class _Opening(msgspec.Struct):
    """The fields that all documents have; the rest is ignored."""

    format: str
    version: int = 1


def decode_document(data: bytes, name: str, what: str, *versions: type[T]) -> T:
    """The document of the format `name` in a file's bytes. Raises `NewerFormatError`, or `DecodeError` on any damage.

    `what`: the file in words, as in "a wallet file". `versions`: the types of version 1, 2 and so on.
    """
    data = data.removeprefix(BOM_UTF8)  # some editors write it
    try:
        opening = msgspec.json.decode(data, type=_Opening)
        refuse_repeated_keys(data, what)
        if opening.format != name:
            raise DecodeError(f"not {what}: its format is '{opening.format}'")
        if opening.version > len(versions):
            raise NewerFormatError(what, opening.version)
        if opening.version < 1:
            raise DecodeError(f"not {what}: there is no version {opening.version}")
        return msgspec.json.decode(data, type=versions[opening.version - 1])
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise DecodeError(f"not {what}: {_cause(data, str(error))}") from None


def refuse_repeated_keys(data: bytes, what: str) -> None:
    """Raises DecodeError if an object in valid JSON has a key twice. Parsers take the last value, and people read the
    first. `what` is as for `decode_document`."""
    import json  # msgspec cannot report repeated keys

    def check(pairs: list[tuple[str, object]]) -> None:
        seen = set()
        for key, _ in pairs:
            if key in seen:
                raise DecodeError(f"not {what}: the key '{key[:MAX_NAME]}' appears twice; remove one of the two")
            seen.add(key)

    json.loads(data.decode(), object_pairs_hook=check, parse_int=str)


def _cause(data: bytes, error: str) -> str:
    """Why a parser refuses a file: another encoding, or a line that an editor shows instead of its byte."""
    try:
        text_of(data)
    except DecodeError as other:
        return str(other)
    if error == _CUT:
        return "its end is missing: copy the whole file" if data.strip() else "the file is empty"
    found = _PLACE.search(error)
    if found is None:
        return plainly(error)
    line = data.count(b"\n", 0, int(found[1])) + 1
    return f"line {line} is not JSON: {error[: found.start()]}; take out what does not belong there"


def encode_document(document: msgspec.Struct) -> bytes:
    """The file's bytes, for people too."""
    return msgspec.json.format(msgspec.json.encode(document), indent=2) + b"\n"
