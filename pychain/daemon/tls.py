"""The certificate of the API's HTTPS port: the operator's, or a self-signed one in the data directory."""

from __future__ import annotations

import logging
import ssl
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path
from typing import NoReturn

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from pychain.base.errors import ConfigError
from pychain.system.files import atomic_replace

_log = logging.getLogger(__name__)

CERTIFICATE_FILE, KEY_FILE = "api.crt", "api.key"
LIFETIME = timedelta(days=825)
"""The longest lifetime that Apple's systems accept."""
RENEWAL = timedelta(days=30)
"""The certificate is kept until this long before its end, because a browser's exception is bound to it."""
BACKDATING = timedelta(days=1)
"""A new certificate is valid at once, also for a client whose clock is slow."""
MAX_PEM_BYTES = 1024 * 1024
"""A chain of certificates has a few kilobytes."""


@dataclass(frozen=True, slots=True)
class Certificate:
    """A certificate and its key, ready to serve.

    fingerprint: the certificate's SHA-256 in lowercase hex.
    expires: the end of its validity.
    """

    context: ssl.SSLContext
    fingerprint: str
    expires: datetime

    def warnings(self) -> list[str]:
        """Returns a warning if the certificate has expired."""
        if datetime.now(UTC) < self.expires:
            return []
        remedy = "renew api_tls_cert if it is set, and restart the node"
        return [f"the HTTPS certificate expired on {self.expires:%Y-%m-%d}: {remedy}"]


def load_certificate(certificate_file: Path, key_file: Path) -> Certificate:
    """Read a chain of certificates and its key from PEM files. Raises ConfigError unless both are usable."""
    try:
        leaf = x509.load_pem_x509_certificate(_read_pem("api_tls_cert", certificate_file))
    except ValueError:
        raise ConfigError(f"api_tls_cert: {certificate_file} has no certificate in the PEM format") from None
    if b"PRIVATE KEY-----" not in _read_pem("api_tls_key", key_file):
        raise ConfigError(f"api_tls_key: {key_file} has no private key in the PEM format")

    def refuse_password() -> NoReturn:
        raise ConfigError(f"api_tls_key: {key_file} is encrypted; decrypt it with `openssl pkey`")

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    try:
        context.load_cert_chain(certificate_file, key_file, refuse_password)
    except OSError as error:
        reason = (getattr(error, "reason", None) or "the file is damaged").lower().replace("_", " ")
        raise ConfigError(f"api_tls_key: {key_file} is not a usable key for {certificate_file} ({reason})") from None
    return Certificate(context, leaf.fingerprint(hashes.SHA256()).hex(), leaf.not_valid_after_utc)


def _read_pem(setting: str, path: Path) -> bytes:
    """Returns the start of a file. Raises ConfigError if it is unreadable or in UTF-16, which OpenSSL cannot read."""
    try:
        with path.open("rb") as file:
            content = file.read(MAX_PEM_BYTES)
    except OSError as error:
        raise ConfigError(f"{setting}: cannot read {path}: {error.strerror}") from None
    if b"-\0-\0-\0" in content:
        raise ConfigError(f"{setting}: {path} is saved as UTF-16; save it as UTF-8")
    return content


def own_certificate(datadir: Path, addresses: Iterable[str], now: datetime | None = None) -> Certificate:
    """Returns the node's self-signed certificate. It is made anew if it is missing, damaged or about to expire.

    addresses: the IP addresses that a new certificate names, in addition to loopback.
    """
    now = now or datetime.now(UTC)
    files = datadir / CERTIFICATE_FILE, datadir / KEY_FILE
    if files[0].exists():
        try:
            certificate = load_certificate(*files)
        except ConfigError:
            problem = f"or its {KEY_FILE} cannot be used"
        else:
            if now < certificate.expires - RENEWAL:
                return certificate
            problem = f"is valid only until {certificate.expires:%Y-%m-%d}"
        _log.warning("%s %s, so the node makes a new certificate. Browsers will warn again", files[0], problem)
    key = ec.generate_private_key(ec.SECP256R1())
    encoding, key_format = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8
    with atomic_replace(files[1]) as file:
        file.write(key.private_bytes(encoding, key_format, serialization.NoEncryption()))
    with atomic_replace(files[0]) as file:
        file.write(_self_sign(key, addresses, now - BACKDATING).public_bytes(encoding))
    return load_certificate(*files)


def _self_sign(key: ec.EllipticCurvePrivateKey, addresses: Iterable[str], start: datetime) -> x509.Certificate:
    """Make a certificate that can only identify a server, so that trusting it cannot endanger other sites."""
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "pychain node")])
    # A certificate cannot name the zone of an IPv6 address.
    named = dict.fromkeys(ip_address(each.partition("%")[0]) for each in ("127.0.0.1", "::1", *addresses))
    names = x509.SubjectAlternativeName([x509.DNSName("localhost"), *map(x509.IPAddress, named)])
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(start)
        .not_valid_after(start + LIFETIME)
        .add_extension(names, critical=False)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]), critical=False)
        .sign(key, hashes.SHA256())
    )
