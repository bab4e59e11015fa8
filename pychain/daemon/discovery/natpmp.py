"""NAT Port Mapping Protocol (RFC 6886): the bytes of its two requests and their answers."""

from __future__ import annotations

import struct
from ipaddress import IPv4Address
from typing import Final

from pychain.base.errors import DecodeError
from pychain.daemon.discovery.mapping import RefusedError

_VERSION: Final = 0
_ADDRESS, _TCP, _ANSWER = 0, 2, 0x80
_REQUEST: Final = struct.Struct(">BBHHHI")
_HEAD: Final = struct.Struct(">BBHI")
_MAPPING: Final = struct.Struct(">HHI")
_OTHER_VERSION: Final = 1
_REASONS: Final = {
    2: "it is not allowed",
    3: "its network is down",
    4: "it has no resources left",
    5: "it does not know this request",
}

ADDRESS_REQUEST: Final = bytes((_VERSION, _ADDRESS))
"""Ask for the router's external address."""


def map_request(port: int, external_port: int, lifetime_s: int) -> bytes:
    """Ask to forward a TCP port to whoever asks; with a lifetime of 0, which wants the external port 0, no longer."""
    return _REQUEST.pack(_VERSION, _TCP, 0, port, external_port if lifetime_s else 0, lifetime_s)


def address_answer(data: bytes) -> str:
    """The external address. RefusedError if the router has none, DecodeError if this is no answer."""
    return str(IPv4Address(_body(data, _ADDRESS, 4)))


def map_answer(data: bytes, port: int) -> tuple[int, int]:
    """External port and lifetime in seconds; errors as of `address_answer`."""
    own_port, external_port, lifetime_s = _MAPPING.unpack(_body(data, _TCP, _MAPPING.size))
    if own_port != port:
        raise DecodeError("this answers another request")
    return external_port, lifetime_s


def _body(data: bytes, operation: int, size: int) -> bytes:
    """The answer after its head, `size` bytes. A refusal may lack it."""
    if len(data) < _HEAD.size:
        raise DecodeError("the answer is too short")
    version, answered, result, _ = _HEAD.unpack_from(data)
    if (version, answered) != (_VERSION, operation | _ANSWER) or result == _OTHER_VERSION:  # to an earlier one by PCP
        raise DecodeError("this answers another request")
    if result:
        raise RefusedError(f"the router refuses: {_REASONS.get(result, f'code {result}')}")
    if len(data) < _HEAD.size + size:
        raise DecodeError("the answer is too short")
    return data[_HEAD.size : _HEAD.size + size]
