"""A port that a router forwards, and the errors of asking for one."""

from __future__ import annotations

from typing import Final, NamedTuple

from pychain.base.errors import DecodeError, PychainError

LIFETIME_S: Final = 7200
"""Asked for each time: what both RFCs recommend."""


class Mapping(NamedTuple):
    """A forwarded port: where the router accepts connections for us, and for how long it will."""

    host: str
    port: int
    lifetime_s: int


class MappingError(PychainError):
    """No router forwards the port; one line says why."""


class RefusedError(MappingError):
    """A router understood the request and refuses it."""


class OtherVersionError(DecodeError):
    """The router answers in the older protocol."""
