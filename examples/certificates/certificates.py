"""A register of certificates, which their issuers can revoke. A certificate is known by its file's SHA-256."""

import re

from pychain.apps import Address, Application, Record, Table, Transaction, action, replace, require, view


class Certificate(Record):
    title: str
    issued_at: int
    revoked_at: int | None = None
    reason: str | None = None


class Certificates(Application):
    name = "certificates"

    # The issuer is part of the key, so nobody can block a certificate by registering its digest first.
    issued: Table[tuple[Address, str], Certificate]

    @action
    def issue(self, tx: Transaction, digest: str, title: str) -> None:
        """Registers a certificate under the sender's address."""
        require(re.fullmatch("[0-9a-f]{64}", digest), "the digest must be 64 hex digits in lower case")
        require((tx.sender, digest) not in self.issued, "you have already issued this certificate")
        self.issued[tx.sender, digest] = Certificate(title=title, issued_at=tx.height)

    @action
    def revoke(self, tx: Transaction, digest: str, reason: str) -> None:
        """Revokes one of the sender's certificates, permanently."""
        require((tx.sender, digest) in self.issued, "you have not issued this certificate")
        certificate = self.issued[tx.sender, digest]
        require(certificate.revoked_at is None, "this certificate is already revoked")
        self.issued[tx.sender, digest] = replace(certificate, revoked_at=tx.height, reason=reason)

    @view
    def verify(self, issuer: Address, digest: str) -> dict[str, object]:
        """Returns the status `valid`, `revoked` or `unknown`, and the certificate if there is one."""
        certificate = self.issued.get((issuer, digest.lower()))
        if certificate is None:
            return {"status": "unknown", "certificate": None}
        return {"status": "valid" if certificate.revoked_at is None else "revoked", "certificate": certificate}
