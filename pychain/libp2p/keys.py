"""Public keys and peer ids: who is at the other end.

A peer id is the multihash of a public key in protobuf: the key itself where it is short, as with Ed25519
(`12D3KooW...`) and secp256k1 (`16Uiu2HA...`), else its SHA-256 (`Qm...`).

https://github.com/libp2p/specs/blob/master/peer-ids/peer-ids.md
"""

from __future__ import annotations

from base64 import b32decode
from binascii import Error as Base32Error
from enum import IntEnum
from hashlib import sha256
from typing import Final, NewType

from msgspec import Struct

from pychain.base.errors import DecodeError
from pychain.libp2p.protobuf import Fields, blob, number

PeerId = NewType("PeerId", str)
"""The id of a public key, as libp2p writes it: base58, `12D3KooW...` for Ed25519."""

ED25519_BYTES: Final = 32
SIGNATURE_BYTES: Final = 64
"""Those of an Ed25519 signature."""
MAX_KEY_BYTES: Final = 1200
"""An RSA key of 8,192 bits takes 1,062 in DER."""
MAX_INLINE: Final = 42
"""Longest public key that is its own hash."""
_IDENTITY_HASH: Final = 0x00
_SHA256_HASH: Final = bytes((0x12, 0x20))
"""The multihash prefix: SHA-256, 32 bytes."""
_CID_PREFIX: Final = bytes((0x01, 0x72))
"""CID version 1 of a libp2p key: the other way to write a peer id, in base32."""
_ED25519_ID: Final = bytes((_IDENTITY_HASH, 36, 0x08, 1, 0x12, ED25519_BYTES))
"""The beginning of an Ed25519 peer id: a hash of no kind, 36 bytes, the type of the key, its length."""
_MAX_ID_TEXT: Final = 128

_BASE58: Final = "123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz"
_NO_DIGIT: Final = 0xFF
_DIGITS: Final = bytes([_BASE58.find(chr(code)) & _NO_DIGIT for code in range(256)])
"""The value of each character."""
_TYPE, _DATA = 1, 2
"""Fields of a public key."""


class KeyFormatError(DecodeError):
    """Bytes or text that are no public key or peer id."""


class KeyType(IntEnum):
    RSA = 0
    ED25519 = 1
    SECP256K1 = 2
    ECDSA = 3


class PublicKey(Struct, frozen=True):
    """A public key. data: 32 bytes for Ed25519, the compressed point for secp256k1, DER for the others."""

    kind: KeyType
    data: bytes

    @classmethod
    def decode(cls, message: bytes) -> PublicKey:
        """Read a protobuf. Raises `DecodeError`. Whether it is a point on its curve shows when it is used."""
        fields = Fields(message)
        kind, data = fields.number(_TYPE), fields.blob(_DATA)
        if kind is None or data is None or kind not in list(KeyType) or len(data) > MAX_KEY_BYTES:
            raise KeyFormatError("the public key is of no known type")
        if kind == KeyType.ED25519 and len(data) != ED25519_BYTES:
            raise KeyFormatError("the public key has a wrong length")
        return cls(KeyType(kind), data)

    def encode(self) -> bytes:
        """The protobuf, in the one form that is hashed."""
        return number(_TYPE, self.kind) + blob(_DATA, self.data)

    @property
    def multihash(self) -> bytes:
        """The peer id as bytes."""
        encoded = self.encode()
        if len(encoded) <= MAX_INLINE:
            return bytes((_IDENTITY_HASH, len(encoded))) + encoded
        return _SHA256_HASH + sha256(encoded).digest()

    @property
    def peer_id(self) -> PeerId:
        return PeerId(to_base58(self.multihash))

    def verifies(self, message: bytes, signature: bytes, *, strict: bool = True) -> bool:
        """Whether the key's owner signed the message. strict: Ed25519 by libsodium's rules, which refuse keys of small
        order: anybody could sign for these. Other stacks accept them (OpenSSL's and Go's rules)."""
        if self.kind is KeyType.ED25519:
            if len(signature) != SIGNATURE_BYTES:
                return False
            from nacl.exceptions import BadSignatureError  # commands read peer ids, and verify nothing
            from nacl.signing import VerifyKey

            try:
                VerifyKey(self.data).verify(message, signature)
                return True
            except (BadSignatureError, ValueError):
                if strict:
                    return False
        from pychain.libp2p.other_keys import verifies  # seldom needed, and OpenSSL's key formats take memory

        return verifies(self.kind.name, self.data, message, signature)


def author_key(multihash: bytes, encoded: bytes) -> PublicKey:
    """The key of a peer id, which has it inside or comes with it (`encoded`). Raises `DecodeError` unless they belong
    together."""
    if not encoded and len(multihash) == len(_ED25519_ID) + ED25519_BYTES and multihash.startswith(_ED25519_ID):
        return PublicKey(KeyType.ED25519, multihash[len(_ED25519_ID) :])  # nearly all: a fast way for messages
    key = PublicKey.decode(encoded or multihash[2:])
    if key.multihash != multihash:
        raise KeyFormatError("the public key belongs to another peer")
    return key


def peer_id(public_key: bytes) -> PeerId:
    """The peer id (`12D3KooW...`) of a 32-byte Ed25519 public key."""
    return PublicKey(KeyType.ED25519, public_key).peer_id


def peer_id_bytes(peer: PeerId) -> bytes:
    """The multihash of a peer id."""
    return from_base58(peer)


def peer_id_from_bytes(multihash: bytes) -> PeerId:
    """Read a multihash. Raises `DecodeError` where no public key can have it."""
    is_inline = multihash[:1] == bytes((_IDENTITY_HASH,)) and 2 < len(multihash) <= 2 + MAX_INLINE
    if is_inline and multihash[1] == len(multihash) - 2:
        PublicKey.decode(multihash[2:])
    elif multihash[:2] != _SHA256_HASH or len(multihash) != 2 + sha256().digest_size:
        raise KeyFormatError("the bytes are no peer id")
    return PeerId(to_base58(multihash))


def read_peer_id(text: str) -> PeerId:
    """Read a peer id in base58, or as a CID in base32 (`bafz...`). Raises `DecodeError`."""
    if len(text) > _MAX_ID_TEXT:
        raise KeyFormatError("the text is too long for a peer id")
    if text.startswith("b"):  # multibase's letter for base32; no multihash in base58 begins with it
        try:
            cid = b32decode(text[1:].upper() + "=" * (-(len(text) - 1) % 8))
        except (Base32Error, ValueError):
            raise KeyFormatError(f"{text!r} is not a peer id") from None
        if not cid.startswith(_CID_PREFIX):
            raise KeyFormatError(f"{text!r} is not a peer id")
        return peer_id_from_bytes(cid[len(_CID_PREFIX) :])
    return peer_id_from_bytes(from_base58(text))


def to_base58(data: bytes) -> str:
    value = int.from_bytes(data, "big")
    digits = ""
    while value:
        value, digit = divmod(value, len(_BASE58))
        digits = _BASE58[digit] + digits
    zeros = len(data) - len(data.lstrip(b"\0"))
    return _BASE58[0] * zeros + digits


def from_base58(text: str) -> bytes:
    """Raises `DecodeError`. Takes time that grows with the square of the length, which the caller bounds."""
    digits = text.encode(errors="replace").translate(_DIGITS)
    if _NO_DIGIT in digits:
        raise KeyFormatError(f"{text[:80]!r} is not in base58")
    value = 0
    for digit in digits:
        value = value * len(_BASE58) + digit
    zeros = len(text) - len(text.lstrip(_BASE58[0]))
    return bytes(zeros) + value.to_bytes((value.bit_length() + 7) // 8, "big")
