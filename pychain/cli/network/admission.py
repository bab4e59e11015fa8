"""Helpers for `join` and `restore`, which check a fetched manifest and rewrite the administrator's directory."""

from __future__ import annotations

import re
from contextlib import suppress
from functools import reduce
from os.path import lexists
from pathlib import Path

from pychain.base.errors import ConfigError, PychainError
from pychain.base.networks import NETWORK_NAME, PACKAGED_NETWORKS
from pychain.chain.spec import ChainSpec, parse_spec
from pychain.cli.context import Context
from pychain.daemon.closed.files import DamagedFileError, administrator_files, read_manifest, write_files
from pychain.daemon.closed.restored import mark_restored
from pychain.p2p.membership.certificates import NetworkKey
from pychain.p2p.membership.manifest_set import ManifestSet
from pychain.p2p.netaddress import NetAddress
from pychain.system.layout import FAUCET_FILE


def checked_spec(context: Context, manifest: ManifestSet, origin: str) -> ChainSpec:
    """Parse a manifest's spec.

    Raises PychainError if it has a packaged network's name, or is of another network than `origin` or --network.

    origin: what has selected the network, such as "invitation".
    """
    try:
        spec = parse_spec(manifest.spec_text)
    except ConfigError as error:
        raise PychainError(f"the network's spec cannot be used, and may need a newer pychain: {error}") from None
    if spec.genesis_hash != manifest.network.genesis:
        raise PychainError(f"the network's spec has another genesis hash than the {origin}")
    # The name selects the data directory, so it must not be one that the user has for a public network.
    if spec.name in PACKAGED_NETWORKS:
        raise PychainError(f"the network calls itself '{spec.name}', which is the name of a packaged network")
    named = context.options.get("network", spec.name)
    if named != spec.name and re.match(NETWORK_NAME, named):
        raise PychainError(f"the {origin} is for the network '{spec.name}', not for '{named}'")
    return spec


def with_stored(datadir: Path, fetched: ManifestSet) -> ManifestSet:
    """Returns the fetched manifests, added to the stored ones if those have the same network key."""
    with suppress(DamagedFileError):
        stored = read_manifest(datadir)
        if stored.network == fetched.network:
            return reduce(ManifestSet.with_manifest, fetched.all, stored)
    return fetched


def explain_published(manifest: ManifestSet) -> list[str]:
    """Returns the lines that offer the published applications, and say what running them means."""
    names = [name for name, versions in manifest.apps.items() if versions]
    if not names:
        return []
    listed = ", ".join(names)
    return [
        f"This network has published applications: {listed}. With --published-apps, the node runs them and all",
        f"later ones with your user's rights. `pychain app export {names[0]} DIR` lets you read the code first.",
    ]


def restore_administrator(
    datadir: Path, spec: ChainSpec, key: NetworkKey, fetched: ManifestSet, member_address: NetAddress | None
) -> str:
    """Write the administrator's files into a locked directory, and return the text for the user."""
    manifest = with_stored(datadir, fetched)
    write_files(datadir, administrator_files(key, manifest, member_address))
    if member_address is not None:
        mark_restored(datadir)
    lines = [
        f"Restored the administrator of the network '{spec.name}' in {datadir}. Next:",
        f"  `pychain node --network {spec.name}`",
        f"  `pychain wallet restore --network {spec.name}`, when the node has caught up",
        "The node's options are not restored. If the old node was the only miner, restart the new one with --mine",
        "when it has caught up.",
        *explain_published(manifest),
    ]
    if manifest.accounts:
        lines.append("If people take part from browsers, the node needs --web --api-host 0.0.0.0 --no-api-open-reads.")
    if not lexists(datadir / FAUCET_FILE):
        lines.append(f"If the network has a faucet, copy {FAUCET_FILE} from the backup into that directory.")
    return "\n".join(lines)
