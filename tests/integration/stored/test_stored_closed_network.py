"""This version opens the closed network, application and exported recovery phrase of each release since 0.4."""

import json
import re

import pytest

from pychain.chain.address import encode_address
from pychain.chain.spec import parse_spec
from pychain.daemon.store.lmdb_store import LmdbStore
from pychain.wallet.keys import dev_key
from tests.cli.run import Shell
from tests.daemon.process import Daemon
from tests.integration.stored.make import PASSWORD
from tests.integration.stored.test_stored_data import RELEASES, ReleaseData, differences

SINCE_0_4 = [release for release in RELEASES if '\n "closed": {' in (release / "answers.json").read_text()]
NO_EXPIRY = "from pychain.ledger.mempool.pool import Mempool; Mempool.is_expired = lambda *_: False"
"""A development network expires transfers by the wall clock, so a stored payment would last only three days."""


@pytest.fixture(params=SINCE_0_4, ids=lambda release: release.name)
def answers(request, tmp_path, monkeypatch):
    """Unpacks a release's data, enters the directory of its closed network, and returns what the release answered."""
    stored = ReleaseData(request.param, tmp_path)
    monkeypatch.chdir(tmp_path / "closed")
    monkeypatch.setenv("PYCHAIN_PASSWORD", PASSWORD)
    return stored.answers["closed"]


def start_node(tmp_path, name, **settings):
    """Start a node that dials none of its stored addresses, because other programs may have those ports now."""
    return Daemon(tmp_path / "closed" / name, NO_EXPIRY, connect_only=True, **settings)


def test_data_of_0_4_has_each_of_its_new_formats(tmp_path):
    """Otherwise the other tests here could pass without opening a file of each format."""
    ReleaseData(RELEASES[0].with_name("0.4"), tmp_path)
    closed = tmp_path / "closed"
    documents = b"".join(path.read_bytes() for path in closed.glob("*/*") if path.suffix in (".json", ".key"))
    formats = set(re.findall(rb'"format": ?"pychain-([\w-]+)",\s*"version": ?1', documents))
    assert formats == {b"network-key", b"member", b"manifest", b"invited", b"faucet-key", b"sweeps"}
    (log,) = closed.glob("node/state/own-transfers-v1.*.log")
    assert b"pychain own log 1\n" in log.read_bytes()
    assert (closed / "node" / "apps" / "ballot.sqlite").stat().st_size > 4096
    store = LmdbStore(closed / "node", parse_spec((closed / "office.toml").read_text()).genesis_hash, read_only=True)
    own, members = store.table("own"), store.table("members")
    store.close()
    assert own.startswith(b"pychain own transfers 2\n")
    assert b"anna" in members


def test_administrator_keeps_its_tables_revocations_and_logged_payment(answers, tmp_path, capsys):
    shell = Shell(capsys, "--datadir", "node", "--json")
    with start_node(tmp_path, "node", apps=["ballot.py"]).wait_ready() as node:
        node.wait_until(lambda: node.rpc("getapp", "ballot")["digest"] == answers["digest"])
        assert node.rpc("getapp", "ballot")["history_changed"] is False
        for (method, *params), recorded in answers["asked"]:
            assert list(differences(recorded, node.rpc(method, *params), method)) == []
        shown = shell.ok("network", "show").json
        for field in ("genesis", "member", "network_key", "serial", "revoked", "invited"):
            assert shown[field] == answers["show"][field]

        sweep = answers["sweep"]
        assert node.rpc("getrawmempool") == [sweep["txid"]]
        # Only a payment that `sweeps.json` lists may pay a higher fee from its amount.
        assert shell("wallet", "bump", sweep["txid"], "--fee", "0.002", "--yes").code == 0


@pytest.mark.wide
def test_stored_member_connects_and_only_the_unrevoked_invitation_works(answers, tmp_path, capsys):
    with start_node(tmp_path, "node").wait_ready() as administrator:
        address = administrator.ready["p2p"]
        with start_node(tmp_path, "anna", connect=[address]).wait_ready() as anna:
            anna.wait_until(lambda: anna.rpc("getrawmempool") == [answers["sweep"]["txid"]])
        join = ("network", "join", "--host", address, "--invitation-file")
        assert Shell(capsys, "--datadir", "laptop", "--json").ok(*join, "anna.txt").json["member"] == "anna"
        assert "revoked" in Shell(capsys, "--datadir", "stolen")(*join, "eve.txt").err


@pytest.mark.wide
def test_stored_faucet_key_can_pay(answers, tmp_path, capsys):
    spec = parse_spec((tmp_path / "closed" / "lab" / "spec.toml").read_text())
    with start_node(tmp_path, "lab").wait_ready() as node:
        address = encode_address(spec.hrp, dev_key(3).public_key)
        txid = Shell(capsys, "--datadir", "lab", "--json")("faucet", address, "1").json["txid"]
        assert node.rpc("getrawmempool") == [txid]


def test_exported_phrase_restores_the_account_with_its_passphrase(answers, tmp_path, capsys):
    shell = Shell(capsys, "--datadir", "node", "--json")
    assert "passphrase" in json.loads((tmp_path / "closed" / "phrase.json").read_text())
    assert shell("wallet", "restore", "--mnemonic-file", "phrase.json", "copy", "--kdf", "interactive").code == 0
    assert shell.ok("wallet", "address", "--wallet", "copy").json["address"] == answers["address"]
