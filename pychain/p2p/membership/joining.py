"""The connection on which a new member fetches the manifest. It does no I/O.

The new member has no chain yet. It sends a hello with serial 0, to which every member's node answers with its manifest.
"""

from __future__ import annotations

from nacl.signing import SigningKey

from pychain.base.entropy import Entropy
from pychain.base.errors import PychainError
from pychain.libp2p.identity import Identity
from pychain.libp2p.keys import ED25519_BYTES
from pychain.libp2p.noise import KEY_BYTES
from pychain.p2p.framing import FrameReader
from pychain.p2p.limits import PROTOCOL_VERSION, UNASKED_FRAME
from pychain.p2p.membership.certificates import Credentials, MemberProof, verify_member
from pychain.p2p.membership.manifest import ManifestError, VerifiedManifest, verify_manifest
from pychain.p2p.messages import STANDARD, Fields, Goodbye, GoodbyeCode, Hello, Manifest, MessageError, printable
from pychain.p2p.secure_channel import SecureChannel


class JoinRefusedError(PychainError):
    """A node has answered, but it refuses the invitation or is not a member of the invitation's network."""


class JoinConnection:
    """The dialling end of one connection. Send `output`, and pass the answers to `receive` until `manifest` is set."""

    def __init__(self, credentials: Credentials, agent: str, wall_s: int, entropy: Entropy) -> None:
        identity = Identity(SigningKey(entropy.bytes(ED25519_BYTES)), entropy.bytes(KEY_BYTES))
        self._credentials = credentials
        self._channel = SecureChannel(identity, dialled=True, entropy=entropy)
        self._frames = FrameReader(UNASKED_FRAME)
        hello = Hello(
            protocol=PROTOCOL_VERSION,
            agent=agent,
            genesis=credentials.network.genesis,
            time=wall_s,
            tip_height=0,
            tip_work=bytes(32),
            listen_port=0,
            services=0,
            nonce=int.from_bytes(entropy.bytes(8), "big"),
            named=credentials.hello_value(identity.public_key.data, serial=0),
        )
        self._unsent: list[Fields] = [hello]
        self._other: MemberProof | None = None
        self.manifest: VerifiedManifest | None = None

    def output(self) -> bytes:
        """Remove and return the bytes to send."""
        data = self._channel.output()
        while self._unsent and self._channel.established:
            data += self._channel.seal(STANDARD.frame(self._unsent.pop(0)))
        return data

    def receive(self, data: bytes) -> None:
        """Process bytes from the other side.

        Raises JoinRefusedError if a node refuses us or we refuse it, and DecodeError if the other side is not a node.
        """
        for payload in self._frames.feed(self._channel.receive(data)):
            try:
                self._on_message(STANDARD.decode(payload))
            except (MessageError, ManifestError) as error:
                raise JoinRefusedError(f"its answer is invalid: {error}") from None
            if self.manifest is not None:
                self._unsent.append(Goodbye(GoodbyeCode.REQUESTED.value, "the new member has the manifest"))
                return

    def _on_message(self, message: Fields | None) -> None:
        network = self._credentials.network
        if isinstance(message, Goodbye):
            raise JoinRefusedError(_explain_goodbye(message, self._credentials.name))
        if self._other is None:
            self._other = verify_member(network, message, self._channel.remote) if isinstance(message, Hello) else None
            if self._other is None:
                raise JoinRefusedError("it is not a member of the invitation's network")
        elif isinstance(message, Manifest):
            manifest = verify_manifest(network, message)
            if self._other.name in manifest.revoked:
                raise JoinRefusedError(f"it belongs to the revoked member '{self._other.name}'")
            self.manifest = manifest


def _explain_goodbye(goodbye: Goodbye, name: str) -> str:
    """Describe why a node has refused the member `name`."""
    if goodbye.code == GoodbyeCode.REVOKED:
        return f"the member '{name}' was revoked. Ask the administrator for an invitation with another name"
    if goodbye.code == GoodbyeCode.NOT_MEMBER:
        return "it does not accept the invitation (not_member), because it has another network or a new network key"
    return f"it closed the connection with {printable(goodbye.code)}: {printable(goodbye.text)}"
