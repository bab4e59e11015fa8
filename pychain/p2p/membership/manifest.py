"""The signed network manifest: a closed network's chain spec and revocation list, with a serial number.

A node stores and forwards the signed bytes unchanged, so the body may have further elements that it does not know.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from msgspec import MsgspecError, Raw, Struct, msgpack

from pychain.base.errors import DecodeError
from pychain.p2p.limits import MAX_MANIFEST_BODY
from pychain.p2p.membership.certificates import NetworkId, NetworkKey, is_signed
from pychain.p2p.messages import U64, Fields, Manifest

_MANIFEST_PREFIX: Final = b"pychain/manifest/v1"


class ManifestError(DecodeError):
    """A manifest is wrongly signed, malformed, too large, or unfit to replace the current one."""


class _Body(Fields, frozen=True):
    serial: U64
    spec_text: str
    revoked: tuple[str, ...]


_BODY_DECODER: Final = msgpack.Decoder(_Body)
_ELEMENTS_DECODER: Final = msgpack.Decoder(list[Raw])


class VerifiedManifest(Struct, frozen=True):
    """A manifest whose signature is valid. `message` holds the signed bytes, and the other fields their contents."""

    network: NetworkId
    serial: int
    spec_text: str
    revoked: frozenset[str]
    message: Manifest


def verify_manifest(network: NetworkId, message: Manifest) -> VerifiedManifest:
    """Verify a manifest's signature and decode its body. Raises ManifestError if it is invalid."""
    if len(message.body) > MAX_MANIFEST_BODY:
        size = f"{len(message.body)} bytes with its chain spec and revocation list"
        raise ManifestError(f"the manifest has {size}, and at most {MAX_MANIFEST_BODY} are allowed")
    if not is_signed(network.key, _MANIFEST_PREFIX + network.genesis + message.body, message.signature):
        raise ManifestError("the manifest is not signed by this network's key")
    try:
        body = _BODY_DECODER.decode(message.body)
    except (MsgspecError, UnicodeError, RecursionError):
        raise ManifestError("the manifest's body is not [serial, spec, revoked names]") from None
    return VerifiedManifest(network, body.serial, body.spec_text, frozenset(body.revoked), message)


def sign_manifest(
    key: NetworkKey,
    genesis: bytes,
    wall_s: int,
    spec_text: str,
    revoked: Iterable[str] = (),
    previous: VerifiedManifest | None = None,
) -> VerifiedManifest:
    """Sign a new manifest. Raises ManifestError if it would be too large.

    wall_s: the Unix time. It is the serial, so that a manifest is usually newer even if `previous` is out of date.
    previous: the manifest to replace. Its further elements are kept.
    """
    serial = max(wall_s, 1 if previous is None else previous.serial + 1)
    known = (serial, spec_text, sorted(revoked))
    further = [] if previous is None else _ELEMENTS_DECODER.decode(previous.message.body)[len(known) :]
    body = msgpack.encode([*known, *further])
    signature = key.sign(_MANIFEST_PREFIX + genesis + body)
    return verify_manifest(NetworkId(genesis, key.public), Manifest(body, signature))
