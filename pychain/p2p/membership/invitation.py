"""Invitations: one line of text with a member's credentials and the address of a member's node.

    pychain:NAME@HOST:PORT/CODE

An invitation is a secret, so no error of this module quotes any part of it.
"""

from __future__ import annotations

import re
import struct
from base64 import b32decode, b32encode
from hashlib import sha256
from typing import Final, NamedTuple

from pychain.base.errors import DecodeError
from pychain.base.input import clean_pasted
from pychain.p2p.membership.certificates import Credentials, NetworkId, is_member_name
from pychain.p2p.netaddress import AddressError, NetAddress

MAX_INVITATION_CHARACTERS: Final = 4096
"""Longer text is refused before it is parsed. An invitation has at most 541 characters, but may be full of blanks."""
CODE_CHARACTERS: Final = 240
_SCHEME: Final = "pychain:"
_PARTS: Final = re.compile(rf"{_SCHEME}([^@]*)@([^/]*)/(.*)")
_MAIL_QUOTE: Final = re.compile(r"^[ \t>]+", re.MULTILINE)
_BASE32: Final = re.compile("[a-z2-7]*")
_PAYLOAD: Final = struct.Struct("32s32s16s64s")
"""The genesis hash, the public network key, the secret and the certificate."""
_CHECKSUM_BYTES: Final = 6


class InvitationError(DecodeError):
    """An invitation is incomplete, mistyped or forged."""

    def __init__(self, reason: str) -> None:
        super().__init__(
            f"the invitation is invalid: {reason}. Copy it again, or ask the administrator to print it again"
        )


class Invitation(NamedTuple):
    """A member's credentials, and the address at which the new member fetches the manifest."""

    credentials: Credentials
    address: NetAddress


def encode_invitation(invitation: Invitation) -> str:
    """Returns the text of an invitation."""
    member = invitation.credentials
    payload = _PAYLOAD.pack(*member.network, member.secret, member.certificate)
    code = b32encode(payload + _checksum(member.name, payload)).decode().lower()
    return f"{_SCHEME}{member.name}@{invitation.address.host_port}/{code}"


def decode_invitation(text: str) -> Invitation:
    """Parse an invitation, ignoring case, white space and quoting, and verify its checksum and its certificate.

    Raises InvitationError if it is invalid.
    """
    if len(text) > MAX_INVITATION_CHARACTERS:
        raise InvitationError(f"it has more than {MAX_INVITATION_CHARACTERS} characters")
    parts = _PARTS.fullmatch(_compact(text))
    if parts is None:
        raise InvitationError(f"it does not have the form {_SCHEME}NAME@HOST:PORT/CODE")
    name, where, code = parts.groups()
    if _SCHEME in code:
        raise InvitationError("the text has several invitations, and only one can be used")
    if len(code) != CODE_CHARACTERS:
        raise InvitationError(f"its code has {len(code)} characters instead of {CODE_CHARACTERS}")
    return Invitation(_decode_credentials(name, code), _parse_address(where))


def is_incomplete(text: str) -> bool:
    """Returns True if `text` begins like an invitation, but ends before the end of its code."""
    compact = _compact(text)
    return compact.startswith(_SCHEME) and len(compact.partition("/")[2]) < CODE_CHARACTERS


def _compact(text: str) -> str:
    """Undo what mail and chat programs do to a long line: they wrap it, quote it, and insert invisible characters."""
    return clean_pasted(_MAIL_QUOTE.sub("", text)).lower()


def _decode_credentials(name: str, code: str) -> Credentials:
    """Decode a code of the right length. Raises InvitationError if the checksum or the certificate is wrong."""
    mistyped = InvitationError("a character of its name or code is wrong")
    if not (is_member_name(name) and _BASE32.fullmatch(code)):
        raise mistyped
    data = b32decode(code, casefold=True)
    payload, checksum = data[: _PAYLOAD.size], data[_PAYLOAD.size :]
    if checksum != _checksum(name, payload):
        raise mistyped
    genesis, key, secret, certificate = _PAYLOAD.unpack(payload)
    credentials = Credentials(NetworkId(genesis, key), name, secret, certificate)
    if not credentials.is_valid:
        raise InvitationError("its certificate is not signed by its network key")
    return credentials


def _parse_address(text: str) -> NetAddress:
    """Parse the `host:port` of an invitation. Raises InvitationError if it cannot be dialled."""
    try:
        address = NetAddress.parse(text)
    except AddressError:
        raise InvitationError("its address is not HOST:PORT") from None
    if not address.is_usable:
        raise InvitationError("nobody can connect to its address")
    return address


def _checksum(name: str, payload: bytes) -> bytes:
    return sha256(name.encode() + payload).digest()[:_CHECKSUM_BYTES]
