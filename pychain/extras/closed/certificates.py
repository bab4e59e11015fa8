"""Keys, membership certificates, and the proof of membership that a node sends in `hello`.

The network key certifies a member key, and the member key signs the identity of the node that uses it. Noise has
authenticated that identity, so a proof is useless on any other connection. Each signature has its own prefix, so it
cannot be reused for another purpose. All but the proof of the network key also cover the genesis hash.
"""

import hmac
import re
from dataclasses import dataclass, field
from hashlib import sha256
from typing import Annotated, Final, NamedTuple

from msgspec import Meta, Raw, msgpack
from nacl.signing import SigningKey

from pychain.base.entropy import Entropy
from pychain.base.errors import DecodeError
from pychain.base.networks import NETWORK_NAME
from pychain.libp2p.keys import ED25519_BYTES, KeyType, PeerId, PublicKey, author_key, peer_id_bytes
from pychain.p2p.messages import MEMBER_VALUE, U64, Fields, Hello, Signature, named_value

ADMIN: Final = "admin"
"""The member name of the administrator."""
SECRET_BYTES: Final = 16
_MEMBER_KEY_PREFIX: Final = b"pychain/member-key/v1"
_CERTIFICATE_PREFIX: Final = b"pychain/certificate/v1"
_PROOF_PREFIX: Final = b"pychain/membership/v1"
_KEY_PROOF_PREFIX: Final = b"pychain/network-key/v1"
KEY_VALUE: Final = "network_key"
"""The named value of hello that proves the possession of the network key."""

MemberName = Annotated[str, Meta(pattern=NETWORK_NAME)]
"""Members and networks have the same rule for names."""
KeyBytes = Annotated[bytes, Meta(min_length=ED25519_BYTES, max_length=ED25519_BYTES)]


def is_member_name(text: str) -> bool:
    """Returns True for 1 to 32 characters of `a-z 0-9 _ -` that begin with a letter or a digit."""
    return re.match(NETWORK_NAME, text) is not None


def is_signed(key: bytes, message: bytes, signature: bytes) -> bool:
    """Returns True if `signature` is the signature of `message` by the public Ed25519 key `key`."""
    return PublicKey(KeyType.ED25519, key).verifies(message, signature)


class NetworkId(NamedTuple):
    """Identifies a closed network by its genesis hash (in internal order) and its public network key."""

    genesis: bytes
    key: bytes

    def has_certified(self, name: str, member_key: bytes, certificate: bytes) -> bool:
        """Returns True if `certificate` binds `name` to the public key `member_key` on this network."""
        return is_signed(self.key, _certified_bytes(self.genesis, member_key, name), certificate)


class MemberProof(Fields, frozen=True):
    """The value `member` of `hello`. `serial` is unused, and is sent only because a node of 0.20 requires it."""

    name: MemberName
    member_key: KeyBytes
    certificate: Signature
    proof: Signature
    serial: U64 = 0


_PROOF_DECODER: Final = msgpack.Decoder(MemberProof)
_SIGNATURE_DECODER: Final = msgpack.Decoder(Signature)


@dataclass(frozen=True)
class Credentials:
    """The credentials that prove a membership. Anyone who knows `secret` and `certificate` is that member."""

    network: NetworkId
    name: str
    secret: bytes = field(repr=False)
    certificate: bytes = field(repr=False)

    @property
    def is_valid(self) -> bool:
        """Whether the network key has certified this name and secret."""
        return self.network.has_certified(self.name, _member_key(self.secret).verify_key.encode(), self.certificate)

    def hello_value(self, identity_key: bytes) -> dict[str, Raw]:
        """Returns the named value `member` for the hello of the node whose public identity key is `identity_key`."""
        key = _member_key(self.secret)
        proof = key.sign(_PROOF_PREFIX + self.network.genesis + identity_key).signature
        value = MemberProof(self.name, key.verify_key.encode(), self.certificate, proof)
        return named_value(MEMBER_VALUE, value)


@dataclass(frozen=True)
class NetworkKey:
    """The administrator's two secrets.

    seed: the seed of the Ed25519 key that signs certificates and manifests.
    invitation_key: derives each member's secret from its name, so that a lost invitation can be printed again.
    """

    seed: bytes = field(repr=False)
    invitation_key: bytes = field(repr=False)

    @classmethod
    def generate(cls, entropy: Entropy) -> NetworkKey:
        return cls(entropy.bytes(ED25519_BYTES), entropy.bytes(ED25519_BYTES))

    @property
    def public(self) -> bytes:
        """The public network key."""
        return SigningKey(self.seed).verify_key.encode()

    def sign(self, message: bytes) -> bytes:
        return SigningKey(self.seed).sign(message).signature

    def hello_value(self, identity_key: bytes) -> dict[str, Raw]:
        """Returns the named value `network_key` for the hello of an administrator who lacks the genesis hash."""
        return named_value(KEY_VALUE, self.sign(_KEY_PROOF_PREFIX + identity_key))

    def certify(self, genesis: bytes, name: str) -> Credentials:
        """Returns the credentials of the member `name`. The same name always gets the same credentials."""
        secret = hmac.digest(self.invitation_key, name.encode(), "sha256")[:SECRET_BYTES]
        certificate = self.sign(_certified_bytes(genesis, _member_key(secret).verify_key.encode(), name))
        return Credentials(NetworkId(genesis, self.public), name, secret, certificate)


def verify_member(network: NetworkId, hello: Hello, identity: PeerId | None) -> MemberProof | None:
    """Returns the membership that a hello proves, or None if it proves none. The revocation list is not checked.

    identity: the peer id that the channel has authenticated, or None if it has authenticated none.
    """
    identity_key, member = _identity_key(identity), hello.value(MEMBER_VALUE, _PROOF_DECODER)
    if identity_key is None or member is None:
        return None
    is_proved = network.has_certified(member.name, member.member_key, member.certificate) and is_signed(
        member.member_key, _PROOF_PREFIX + network.genesis + identity_key, member.proof
    )
    return member if is_proved else None


def proves_network_key(network: NetworkId, hello: Hello, identity: PeerId | None) -> bool:
    """Returns True if a hello proves that its sender holds the secret network key."""
    identity_key, signature = _identity_key(identity), hello.value(KEY_VALUE, _SIGNATURE_DECODER)
    if identity_key is None or signature is None:
        return False
    return is_signed(network.key, _KEY_PROOF_PREFIX + identity_key, signature)


def _identity_key(identity: PeerId | None) -> bytes | None:
    """Returns the public Ed25519 key in a peer id, or None if it contains none."""
    try:
        key = None if identity is None else author_key(peer_id_bytes(identity), b"")
    except DecodeError:
        return None
    return key.data if key is not None and key.kind is KeyType.ED25519 else None


def _member_key(secret: bytes) -> SigningKey:
    return SigningKey(sha256(_MEMBER_KEY_PREFIX + secret).digest())


def _certified_bytes(genesis: bytes, member_key: bytes, name: str) -> bytes:
    """Returns the message that a certificate signs."""
    return _CERTIFICATE_PREFIX + genesis + member_key + name.encode()
