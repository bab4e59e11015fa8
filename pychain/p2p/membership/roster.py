"""The roster of a closed network's node: its current manifest, and the members that are connected.

Invariants:

- The serial of the current manifest only grows.
- No accepted peer is on the current revocation list.
- A new manifest is saved before it is forwarded, and before its submitter gets an answer.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Final

from msgspec import Struct

from pychain.base.errors import ConfigError
from pychain.base.time import Now
from pychain.chain.spec import ChainSpec, parse_spec
from pychain.ledger.events import Notice
from pychain.p2p.endpoint import Endpoint
from pychain.p2p.handshake import LocalHello
from pychain.p2p.manager import Handler, Manager
from pychain.p2p.membership.certificates import Credentials, MemberProof
from pychain.p2p.membership.manifest import ManifestError, VerifiedManifest, verify_manifest
from pychain.p2p.messages import Fields, GoodbyeCode, Manifest
from pychain.p2p.peer import Peer
from pychain.p2p.peers import Peers
from pychain.p2p.streams import SaveManifest

NOT_MEMBER: Final = (GoodbyeCode.NOT_MEMBER, "this network is closed, and accepts only its members")
REVOKED: Final = (GoodbyeCode.REVOKED, "this membership was revoked")
"""The two refusals. Strangers receive them, so they say nothing about the chain."""
SPEC_AWAITS_RESTART: Final = "the administrator has published a new chain spec: restart this node to use it"


class Membership(Struct, frozen=True):
    """The settings of a node on a closed network.

    identity_key: the public key with which the node's channels authenticate.
    manifest: the stored manifest, whose spec the node runs.
    joined_at: the node from which this member fetched its first manifest, or None.
    """

    credentials: Credentials
    identity_key: bytes
    manifest: Manifest
    joined_at: Endpoint | None = None


class Roster(Manager):
    """Tracks the connected members, and stores and relays newer manifests."""

    def __init__(self, membership: Membership, spec: ChainSpec, peers: Peers, ours: LocalHello) -> None:
        """Add the proof of membership to `ours`. Raises ManifestError if the stored manifest is invalid."""
        self._membership = membership
        self._spec = spec
        self._peers = peers
        self._ours = ours
        self.name = membership.credentials.name
        """This node's member name."""
        self.manifest = verify_manifest(membership.credentials.network, membership.manifest)
        """The newest manifest."""
        self._running_spec_text = self.manifest.spec_text
        self.members: dict[int, str] = {}
        """The member names of the accepted peers, by the number of their connection."""
        self._update_hello()

    def handlers(self) -> Mapping[type[Fields], Handler]:
        return {Manifest: self._on_manifest}

    def warnings(self) -> list[str]:
        """Returns the current warnings for the operator."""
        return [] if self.manifest.spec_text == self._running_spec_text else [SPEC_AWAITS_RESTART]

    # --- peers

    def add_member(self, peer: Peer, member: MemberProof) -> None:
        """Record a peer whose hello was accepted, and send it our manifest if its own is older."""
        self.members[peer.peer_id] = member.name
        if member.serial < self.manifest.serial:
            self._peers.send(peer.peer_id, self.manifest.message)

    def peer_closed(self, peer: Peer, now: Now) -> None:
        self.members.pop(peer.peer_id, None)

    # --- manifests

    def submit(self, message: Manifest) -> None:
        """Adopt a manifest from the API. Raises ManifestError if it is invalid or not newer than ours."""
        manifest = verify_manifest(self.manifest.network, message)
        if manifest.serial <= self.manifest.serial:
            raise ManifestError(f"the manifest's serial {manifest.serial} is not above {self.manifest.serial}")
        try:
            if self._has_foreign_spec(manifest):
                raise ManifestError("the manifest's chain spec has another name or genesis hash")
        except ConfigError as error:
            raise ManifestError(f"the manifest's spec cannot be used: {error}") from None
        self._adopt(manifest, source=None)

    def _on_manifest(self, peer: Peer, message: Manifest, now: Now) -> None:
        """Adopt a peer's manifest if it is newer. An invalid one raises ManifestError, which is a protocol error."""
        manifest = verify_manifest(self.manifest.network, message)
        if manifest.serial <= self.manifest.serial:
            return
        # A spec that we cannot parse may be meant for a newer pychain version. Its revocations must apply here all the
        # same.
        with suppress(ConfigError):
            if self._has_foreign_spec(manifest):
                return
        self._adopt(manifest, source=peer.peer_id)

    def _has_foreign_spec(self, manifest: VerifiedManifest) -> bool:
        """Returns True if the manifest's spec has another name or genesis hash. Raises ConfigError if it is invalid."""
        if manifest.spec_text == self.manifest.spec_text:
            return False
        spec = parse_spec(manifest.spec_text)
        return (spec.name, spec.genesis_hash) != (self._spec.name, self._spec.genesis_hash)

    def _adopt(self, manifest: VerifiedManifest, source: int | None) -> None:
        """Save a newer manifest, disconnect revoked members, and forward it to all other peers except `source`."""
        outbox, previous, self.manifest = self._peers.outbox, self.manifest, manifest
        outbox.emit(SaveManifest(manifest.message))
        self._update_hello()
        outbox.publish(Notice("info", f"new manifest {manifest.serial}; revoked members: {len(manifest.revoked)}"))
        if manifest.spec_text not in (previous.spec_text, self._running_spec_text):
            outbox.publish(Notice("warning", SPEC_AWAITS_RESTART))
        for peer_id, name in list(self.members.items()):
            if name in manifest.revoked:
                del self.members[peer_id]
                self._peers.hang_up(peer_id, *REVOKED)
            elif peer_id != source:
                self._peers.send(peer_id, manifest.message)

    def _update_hello(self) -> None:
        membership = self._membership
        self._ours.named |= membership.credentials.hello_value(membership.identity_key, self.manifest.serial)
