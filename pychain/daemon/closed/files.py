"""Reads and writes the files of a closed network's data directory, which this package's docstring lists.

The files are JSON documents with a format name and a version. Some hold secrets, so no error quotes their contents.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import ExitStack
from pathlib import Path
from typing import Annotated, Final, NamedTuple, TypeVar

from msgspec import Meta, Struct

from pychain.base.errors import ConfigError, DecodeError, PychainError
from pychain.base.formats import NewerFormatError, decode_document, encode_document
from pychain.daemon.closed import INVITED_FILE, MANIFEST_FILE, MEMBER_FILE, NETWORK_KEY_FILE, REPAIR_ADVICE
from pychain.daemon.datadir import back_up_spec
from pychain.p2p.membership.certificates import (
    ADMIN,
    SECRET_BYTES,
    Credentials,
    KeyBytes,
    MemberName,
    NetworkId,
    NetworkKey,
)
from pychain.p2p.membership.manifest import ManifestError, VerifiedManifest, verify_manifest
from pychain.p2p.messages import Hash, Manifest, Signature
from pychain.p2p.netaddress import AddressError, NetAddress
from pychain.system.files import atomic_replace
from pychain.system.networks import SPEC_FILE
from pychain.system.reading import NoFileError, read_bytes

MAX_FILE_BYTES: Final = 4_000_000
"""A larger file counts as damaged. A manifest needs a tenth of this, and the rest is room for invited names."""
_FORMATS: Final = {
    MEMBER_FILE: "pychain-member",
    MANIFEST_FILE: "pychain-manifest",
    NETWORK_KEY_FILE: "pychain-network-key",
    INVITED_FILE: "pychain-invited",
}
_ADVICE: Final = {
    MEMBER_FILE: REPAIR_ADVICE,
    MANIFEST_FILE: REPAIR_ADVICE,
    NETWORK_KEY_FILE: "Restore it from a backup, or start again with `pychain network close --new-key`",
    INVITED_FILE: "Delete it, and invite a name again before you revoke it",
}


class DamagedFileError(PychainError):
    """A file of a closed network is missing, malformed, or does not belong to the other files."""

    def __init__(self, path: Path, problem: str = "is damaged") -> None:
        super().__init__(f"{path} {problem}. {_ADVICE[path.name]}")


class _Document(Struct):
    format: str
    version: int


class _MemberFile(_Document):
    genesis: Hash
    network_key: KeyBytes
    name: MemberName
    secret: Annotated[bytes, Meta(min_length=SECRET_BYTES, max_length=SECRET_BYTES)]
    certificate: Signature
    joined_at: str | None


class _ManifestFile(_Document):
    """The file names its network, so that it can be verified even if the member's file is lost."""

    genesis: Hash
    network_key: KeyBytes
    body: bytes
    signature: Signature


class _NetworkKeyFile(_Document):
    seed: KeyBytes
    invitation_key: KeyBytes


class _InvitedFile(_Document):
    names: list[MemberName]


D = TypeVar("D", bound=_Document)


class Member(NamedTuple):
    """The member that a data directory belongs to. `joined_at` is None for the administrator."""

    credentials: Credentials
    joined_at: NetAddress | None = None


# --- reading


def read_membership(datadir: Path) -> tuple[Member, VerifiedManifest]:
    """Read and verify what a closed node needs to run. Raises DamagedFileError."""
    member, manifest = read_member(datadir), read_manifest(datadir)
    if manifest.network != member.credentials.network:
        raise DamagedFileError(datadir / MANIFEST_FILE, f"belongs to another network than {MEMBER_FILE}")
    return member, manifest


def read_member(datadir: Path) -> Member:
    """Read the member's file and verify its certificate. Raises DamagedFileError."""
    path = datadir / MEMBER_FILE
    file = _read(path, _MemberFile)
    credentials = Credentials(NetworkId(file.genesis, file.network_key), file.name, file.secret, file.certificate)
    if not credentials.is_valid:
        raise DamagedFileError(path)
    try:
        return Member(credentials, None if file.joined_at is None else NetAddress.parse(file.joined_at))
    except AddressError:
        raise DamagedFileError(path) from None


def read_manifest(datadir: Path) -> VerifiedManifest:
    """Read the stored manifest and verify its signature. Raises DamagedFileError."""
    path = datadir / MANIFEST_FILE
    file = _read(path, _ManifestFile)
    try:
        return verify_manifest(NetworkId(file.genesis, file.network_key), Manifest(file.body, file.signature))
    except ManifestError:
        raise DamagedFileError(path) from None


def read_network_key(datadir: Path) -> NetworkKey:
    """Read the secret network key, without comparing it with the other files. Raises DamagedFileError."""
    file = _read(datadir / NETWORK_KEY_FILE, _NetworkKeyFile)
    return NetworkKey(file.seed, file.invitation_key)


def read_own_network_key(datadir: Path, member: Member) -> NetworkKey:
    """Read the secret network key. Raises DamagedFileError unless it is the key that has certified `member`."""
    key, credentials = read_network_key(datadir), member.credentials
    # This derives the member's secret again, so it detects damage to either half of the key.
    if key.certify(credentials.network.genesis, credentials.name) != credentials:
        raise DamagedFileError(datadir / NETWORK_KEY_FILE, "is damaged, or is the key of another network")
    return key


def read_invited(datadir: Path) -> list[str]:
    """Returns the names that were invited from this directory. Raises DamagedFileError."""
    path = datadir / INVITED_FILE
    return _read(path, _InvitedFile).names if path.exists() else []


def _read(path: Path, kind: type[D]) -> D:
    """Read one of the documents. Raises NewerFormatError if it is too new, and DamagedFileError otherwise."""
    try:
        return decode_document(read_bytes(path, MAX_FILE_BYTES), _FORMATS[path.name], f"{path} was", kind)
    except NewerFormatError:
        raise
    except NoFileError:
        raise DamagedFileError(path, "is missing") from None
    except ConfigError as error:
        raise DamagedFileError(path, f"cannot be used ({error})") from None
    except DecodeError:  # its message may quote the file
        raise DamagedFileError(path) from None


# --- writing: each of these functions returns files for `write_files`


def member_files(member: Member, manifest: VerifiedManifest) -> dict[str, bytes]:
    """Returns the files of a member's directory, including `spec.toml`."""
    credentials = member.credentials
    document = _MemberFile(
        _FORMATS[MEMBER_FILE],
        version=1,
        genesis=credentials.network.genesis,
        network_key=credentials.network.key,
        name=credentials.name,
        secret=credentials.secret,
        certificate=credentials.certificate,
        joined_at=None if member.joined_at is None else str(member.joined_at),
    )
    return {
        MEMBER_FILE: encode_document(document),
        **manifest_file(manifest.network, manifest.message),
        SPEC_FILE: manifest.spec_text.encode(),
    }


def administrator_files(key: NetworkKey, manifest: VerifiedManifest) -> dict[str, bytes]:
    """Returns the files of the administrator's directory, with nobody invited yet."""
    document = _NetworkKeyFile(_FORMATS[NETWORK_KEY_FILE], 1, key.seed, key.invitation_key)
    admin = Member(key.certify(manifest.network.genesis, ADMIN))
    return {NETWORK_KEY_FILE: encode_document(document), **invited_file(()), **member_files(admin, manifest)}


def manifest_file(network: NetworkId, manifest: Manifest) -> dict[str, bytes]:
    """Returns the file of a manifest."""
    document = _ManifestFile(_FORMATS[MANIFEST_FILE], 1, *network, manifest.body, manifest.signature)
    return {MANIFEST_FILE: encode_document(document)}


def invited_file(names: Iterable[str]) -> dict[str, bytes]:
    """Returns the file that lists the invited names."""
    return {INVITED_FILE: encode_document(_InvitedFile(_FORMATS[INVITED_FILE], 1, sorted(names)))}


def write_files(datadir: Path, files: Mapping[str, bytes]) -> None:
    """Replace files in a directory, in the given order. All except `spec.toml` get mode 0600.

    Every file is written before the first one is renamed, so a full disk changes nothing. `spec.toml` must come last,
    or a crash in between would leave a directory that runs as an open node. A different `spec.toml` is backed up.
    """
    if SPEC_FILE in files:
        back_up_spec(datadir, files[SPEC_FILE].decode())
    with ExitStack() as stack:
        # The stack renames the files in reverse order.
        for name, content in reversed([*files.items()]):
            out = stack.enter_context(atomic_replace(datadir / name, private=name != SPEC_FILE))
            out.write(content)
            out.flush()
