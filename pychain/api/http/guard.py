"""Access control by the Host header, and by user name and password.

A malicious page can make a browser send requests to this server under the page's own host name (DNS rebinding). The
page cannot forge the Host header, so we reject every Host that is neither loopback nor configured. The IP
address on which the request arrived is allowed too, because rebinding needs a name.
"""

import base64
import binascii
import hmac
import os
import re
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from ipaddress import ip_address
from typing import NamedTuple
from urllib.parse import urlsplit

from pychain.api.http.locality import is_loopback_name, parse_host_header
from pychain.base.errors import ConfigError

MAX_ACCEPTED = 64
"""The size of the cache of valid Authorization headers. One user's header can be spelled in several ways."""
_CREDENTIAL = re.compile(r"[0-9A-Fa-f]{2,128}\$[0-9A-Fa-f]{64}")


class HostGuard:
    """Checks the Host header of requests against the allowed host names."""

    def __init__(self, allowed: Iterable[str] = ()) -> None:
        """Allow the given names and addresses in addition to loopback.

        A URL stands for its host, and `*.example` matches every name below `example`.
        """
        self._allowed = frozenset(map(_extract_host, allowed))
        self._wildcard_suffixes = tuple(each.removeprefix("*") for each in self._allowed if each.startswith("*."))
        self._known: dict[bytes, None] = {}
        """The set of `Host` header values that were already accepted."""

    def allows(self, host: bytes, local: str = "") -> bool:
        """Returns True if the Host header, a name or address with an optional port (RFC 9110, 7.2), is allowed.

        local: the IP address on which the request arrived.
        """
        if host in self._known:
            return True
        name = parse_host_header(host)
        if name is None:
            return False
        if not self._is_always_allowed(name):
            # This answer is not cached, because it holds only for connections to the same address.
            return _is_same_address(name, local)
        if len(self._known) < 64:  # Clients repeat a few names, so a small cache is enough.
            self._known[host] = None
        return True

    def _is_always_allowed(self, name: str) -> bool:
        """Returns True if a host is loopback or was configured."""
        return name in self._allowed or name.endswith(self._wildcard_suffixes) or is_loopback_name(name)


def _is_same_address(name: str, local: str) -> bool:
    """Returns True if `name` is the IP address `local` in any spelling. A Host header has no IPv6 zone."""
    try:
        return ip_address(name) == ip_address(local.partition("%")[0])
    except ValueError:
        return False


def _extract_host(text: str) -> str:
    """Extract the normalised host from a name, an IP address, host:port or a URL."""
    plain = text.strip().lower()
    # Try an IP address first, because `urlsplit` would read the colons of a bare IPv6 address as a port.
    with suppress(ValueError):
        return str(ip_address(plain.strip("[]")))
    with suppress(ValueError):
        plain = urlsplit(plain if "://" in plain else f"//{plain}").hostname or plain
    return plain.rstrip(".")


class Credential(NamedTuple):
    """A stored password in the format of Bitcoin Core's `rpcauth`: a salt, and the password's HMAC-SHA256 under it."""

    salt: str
    digest: str

    def matches(self, password: bytes) -> bool:
        """Returns True if `password` is the stored password. The comparison takes constant time."""
        return hmac.compare_digest(_digest(self.salt, password), self.digest)

    def __str__(self) -> str:
        return f"{self.salt}${self.digest}"


def credential(password: str, salt: str | None = None) -> Credential:
    """Hash a password for a settings file. The salt is random unless one is given."""
    chosen = os.urandom(16).hex() if salt is None else salt
    return Credential(chosen, _digest(chosen, password.encode()))


def parse_credential(text: str) -> Credential:
    """Parse `salt$hmac`, both in hex. Raises ConfigError if the text has another format."""
    if not _CREDENTIAL.fullmatch(text):
        raise ConfigError("a password is stored as salt$hmac, as `pychain rpc-auth` writes it")
    salt, _, digest = text.partition("$")
    return Credential(salt, digest.lower())


class BasicAuth:
    """HTTP basic authentication (RFC 7617) against a table of users."""

    def __init__(self, users: Mapping[str, Credential], read_only: Collection[str] = ()) -> None:
        """Create the check from credentials by user name, including the cookie's user `__cookie__`.

        read_only: the names of the users that may only read.
        """
        self._read_only = {name.encode() for name in read_only}
        self._users = {name.encode(): user for name, user in users.items()}
        self._accepted: dict[bytes, bytes] = {}
        """Caches the user of each valid header, to avoid an HMAC for each request.

        Lookup times leak nothing, because the dict uses a keyed hash and compares contents only if the hashes are
        equal.
        """

    def replace_passwords(self, users: Mapping[str, Credential]) -> None:
        """Give these users new passwords."""
        self._users |= {name.encode(): user for name, user in users.items()}
        self._accepted.clear()

    def allows(self, authorization: bytes | None) -> bool:
        """Returns True if the Authorization header has a valid user name and password."""
        return self._find_user(authorization) is not None

    def is_read_only(self, authorization: bytes | None) -> bool:
        """Returns True if the Authorization header is valid, and its user may only read."""
        return self._find_user(authorization) in self._read_only

    def _find_user(self, authorization: bytes | None) -> bytes | None:
        """Returns the name of the user of an Authorization header, or None if the header is missing or invalid."""
        if authorization is None:
            return None
        user = self._accepted.get(authorization)
        if user is None and (user := self._check_uncached(authorization)) is not None:
            if len(self._accepted) >= MAX_ACCEPTED:
                self._accepted.clear()
            self._accepted[authorization] = user
        return user

    def _check_uncached(self, authorization: bytes) -> bytes | None:
        """Decode a Basic Authorization header, and return its user's name if the password is right."""
        scheme, _, encoded = authorization.partition(b" ")
        if scheme.lower() != b"basic":
            return None
        try:
            name, _, password = base64.b64decode(encoded.strip(), validate=True).partition(b":")
        except binascii.Error, ValueError:
            return None
        known = self._users.get(name)
        fits = (known or _NOBODY).matches(password)  # an unknown name takes as long as a wrong password
        return name if fits and known is not None else None


def _digest(salt: str, password: bytes) -> str:
    return hmac.digest(salt.encode(), password, "sha256").hex()


_NOBODY = Credential("00", "")
