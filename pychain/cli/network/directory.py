"""Helpers for the `pychain network` commands, which choose, check and lock a data directory, and parse --host."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

from pychain.base.errors import ConfigError, PychainError
from pychain.base.networks import MAX_SPEC_BYTES
from pychain.base.text import shell_path
from pychain.chain.spec import parse_spec
from pychain.cli.context import Context
from pychain.daemon.closed.files import DamagedFileError, read_manifest, read_member, read_network_key
from pychain.daemon.datadir import DataDirectory, is_in_use
from pychain.p2p.membership.certificates import NetworkId
from pychain.p2p.netaddress import NetAddress
from pychain.system.changes import uninterruptible
from pychain.system.layout import BLOCKS_DIRECTORY, SPEC_FILE, STORE_INDEX
from pychain.system.networks import chosen_datadir, data_directory
from pychain.system.reading import prefix_errors, read_text


def parse_host(text: str) -> NetAddress:
    """Parse the value of --host. The port is 0 if it has none. Raises ConfigError if it cannot be dialled."""
    with prefix_errors("--host"):
        address = NetAddress.parse_given(text, 0)
    # Port 1 stands in for a missing port, so this is unusable only for its host or for an explicit port 0.
    if not NetAddress.parse_given(text, 1).is_usable:
        raise ConfigError(f"--host: nobody can connect to {text}")
    return address


def new_datadir(context: Context, name: str) -> Path:
    """Returns the data directory that the user has chosen, or else the default one of the network `name`."""
    return data_directory(chosen_datadir(context.options.get("datadir"), context.options.get("config")), name)


def has_chain(datadir: Path) -> bool:
    """Returns True if a node has stored a chain in the directory."""
    return (datadir / STORE_INDEX).exists() or any((datadir / BLOCKS_DIRECTORY).glob("*"))


def require_same_chain(datadir: Path, genesis: bytes) -> None:
    """Raises PychainError if the directory has a spec, a manifest or a chain whose genesis hash is not `genesis`."""
    # The manifest of a closed directory overrides `spec.toml`, which may be damaged.
    geneses = {each.genesis for each in stored_networks(datadir)} or _genesis_of_spec(datadir)
    if geneses - {genesis}:
        raise PychainError(f"{datadir} belongs to a network with another genesis hash; choose another --datadir")
    if has_chain(datadir):
        from pychain.daemon.store.schema import check_genesis  # imported late, because LMDB is slow to load

        try:
            check_genesis(datadir, genesis)
        except ConfigError as error:  # a directory of another network is not a usage error
            raise PychainError(str(error)) from None


def stored_networks(datadir: Path) -> set[NetworkId]:
    """Returns the networks of the member's file and the manifest. Damaged files are skipped, as `join` repairs them."""
    found = set()
    with suppress(DamagedFileError):
        found.add(read_member(datadir).credentials.network)
    with suppress(DamagedFileError):
        found.add(read_manifest(datadir).network)
    return found


def stored_keys(datadir: Path) -> set[bytes]:
    """Returns the public network keys that the directory's readable files belong to."""
    keys = {each.key for each in stored_networks(datadir)}
    with suppress(DamagedFileError):
        keys.add(read_network_key(datadir).public)
    return keys


def _genesis_of_spec(datadir: Path) -> set[bytes]:
    """Returns the genesis hash of the directory's `spec.toml`, if any. Raises PychainError if the file is invalid."""
    file = datadir / SPEC_FILE
    try:
        return {parse_spec(read_text(file, MAX_SPEC_BYTES)).genesis_hash} if file.exists() else set()
    except ConfigError:
        raise PychainError(f"{file} is not a valid chain spec; move it away, or choose another --datadir") from None


def require_no_node(datadir: Path) -> None:
    """Raises PychainError if a node runs in the directory."""
    if is_in_use(datadir):
        stop = f"`pychain stop --datadir {shell_path(str(datadir))}`"
        raise PychainError(f"a node runs in {datadir}; stop it first with {stop}")


@contextmanager
def changing(datadir: Path, check: Callable[[], object]) -> Iterator[None]:
    """Create and lock a data directory for a change, so that no node starts in it meanwhile.

    check: raises if the directory is unsuitable. It runs before the lock is taken, so that a refusal creates nothing,
        and again afterwards, because another command may have held the lock in between.
    """
    require_no_node(datadir)
    check()
    with closing(DataDirectory(datadir)), uninterruptible():
        check()
        yield
