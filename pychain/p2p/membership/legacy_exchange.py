"""Which manifests a node sends to a peer of version 0.4.

A peer of version 0.4 lists no ids, and keeps only the manifest with the highest serial. So it is asked for its manifest
first, by the serial 0 in our `hello`, and then gets only manifests that replace that one.
"""

from __future__ import annotations

from pychain.p2p.membership.manifest import VerifiedManifest
from pychain.p2p.membership.manifest_set import ManifestSet


class SerialExchange:
    """The exchange with a peer of version 0.4. It has the same methods as `Exchange`."""

    def __init__(self, serial: int, ours: ManifestSet) -> None:
        self.first_serial = serial
        self._theirs = next((each for each in ours.all if each.serial == serial), None)
        """The peer's manifest, or None while it is unknown."""
        self.is_waiting = serial != 0 and self._theirs is None
        self._offered = dict.fromkeys([each.id for each in ours.all if each.serial <= serial])

    def stop_waiting(self) -> None:
        self.is_waiting = False

    def held(self, ours: ManifestSet) -> list[bytes]:
        """Version 0.4 does not confirm a manifest, so one that was sent counts as held."""
        return [each.id for each in ours.all if each == self._theirs]

    def on_manifest(self, manifest: VerifiedManifest, ours: ManifestSet) -> None:
        self.is_waiting = False
        if self._theirs is None or manifest.serial >= self._theirs.serial:
            self._theirs = ours.by_id.get(manifest.id, manifest)

    def pop_due(self, ours: ManifestSet) -> list[VerifiedManifest]:
        if self.is_waiting and self.first_serial < ours.serial:
            return []
        for manifest in ours.all:
            if manifest.id not in self._offered and (self._theirs is None or ours.replaces(manifest, self._theirs)):
                self._theirs = manifest
                return [manifest]
        return []
