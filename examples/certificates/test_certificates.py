"""Tests of the register. `pytest` uses a real node, and `pytest --pychain-world=virtual` a simulated one."""

from hashlib import sha256
from pathlib import Path

import pytest

from pychain.client import CallError

FILE = Path(__file__).with_name("certificates.py")
DIPLOMA = sha256(b"Anna has passed.").hexdigest()


@pytest.fixture
def node(pychain_network):
    return pychain_network(1, apps=[FILE])[0]


@pytest.fixture
def register(node):
    """The register with one certificate of the school."""
    app = node.app("certificates")
    app.send(node.wallet("school"), "issue", digest=DIPLOMA, title="Diploma")
    node.mine()
    return app


def status(node, digest=DIPLOMA):
    return node.app("certificates").view("verify", issuer=node.wallet("school").address, digest=digest)["status"]


def test_certificate_is_valid_until_it_is_revoked(node, register):
    school = node.wallet("school")
    assert (status(node), status(node, "0" * 64)) == ("valid", "unknown")
    register.send(school, "revoke", digest=DIPLOMA, reason="plagiarism")
    node.mine()
    assert status(node) == "revoked"
    with pytest.raises(CallError, match="already issued"):
        register.send(school, "issue", digest=DIPLOMA, title="Diploma")


def test_another_issuer_can_neither_revoke_nor_forge(node, register):
    forger, forged = node.wallet("forger"), sha256(b"Bob has passed.").hexdigest()
    with pytest.raises(CallError, match="not issued"):
        register.send(forger, "revoke", digest=DIPLOMA, reason="envy")
    register.send(forger, "issue", digest=forged, title="Diploma")
    node.mine()
    assert (status(node), status(node, forged)) == ("valid", "unknown")


def test_reorganisation_undoes_a_revocation(node, register):
    txid = register.send(node.wallet("school"), "revoke", digest=DIPLOMA, reason="a mistake")
    node.mine()
    node.reorg(1, drop=[txid])
    assert status(node) == "valid"
