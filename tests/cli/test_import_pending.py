"""`pychain chain import` keeps the node's pending transfers, and warns of what the store loses when it is opened."""

import json
from contextlib import closing

import pytest

from pychain.chain import encode_address
from pychain.chain.spec import packaged_spec, packaged_text
from pychain.daemon.store import LmdbStore
from pychain.ledger.store import Batch
from pychain.wallet import Payment, dev_key, sign_transfer
from tests.cli.run import EXIT_FAILURE, Shell
from tests.daemon.process import Daemon

GENESIS = packaged_spec("dev").genesis_hash
MINER = encode_address("dpyc", dev_key(9).public_key)
SPEC_TEXT = packaged_text("dev").replace('name = "dev"', 'name = "lab"')


@pytest.fixture
def datadir(tmp_path):
    (tmp_path / "node").mkdir()
    (tmp_path / "node" / "spec.toml").write_text(SPEC_TEXT)
    return tmp_path / "node"


@pytest.fixture
def shell(capsys, datadir, monkeypatch):
    """A shell on a stopped node with three blocks, of which `chain.dat` has the first."""
    monkeypatch.chdir(datadir.parent)
    shell = Shell(capsys, "--datadir", str(datadir))
    with Daemon(datadir).wait_ready() as node:
        node.rpc("generatetoaddress", 1, MINER)
        shell.ok("chain", "export", "chain.dat")
        node.rpc("generatetoaddress", 2, MINER)
        assert node.stop() == 0
    return shell


@pytest.mark.parametrize(
    ("node_table", "count"),
    [
        ("", 2),
        pytest.param("min_relay_fee = 5000", 2, marks=pytest.mark.wide),
        pytest.param("max_pending_per_account = 100", 100, marks=pytest.mark.wide),
    ],
)
def test_import_keeps_free_payments_that_the_node_has_accepted(shell, datadir, node_table, count):
    (datadir / "spec.toml").write_text(SPEC_TEXT.replace("\n[node]\n", f"\n[node]\n{node_table}\n"))
    payment = Payment(dev_key(1).public_key, 5, fee=0)
    transfers = [sign_transfer(dev_key(0), GENESIS, sequence, payment) for sequence in range(count)]
    with Daemon(datadir, min_relay_fee=0).wait_ready() as node:  # the import does not know this flag
        txids = node.batch([("sendrawtransaction", each.raw.hex()) for each in transfers])
        assert node.stop() == 0

    shell.ok("chain", "import", "chain.dat")

    with Daemon(datadir, min_relay_fee=0).wait_ready() as node:
        node.wait_until(lambda: node.rpc("getmempoolinfo")["loaded"])
        assert sorted(node.rpc("getrawmempool")) == sorted(txids)


def damage_own_transfers(datadir):
    with closing(LmdbStore(datadir, GENESIS)) as store:
        store.commit(Batch(tables={"own": b"damaged"}))


def test_import_warns_of_an_unreadable_table(shell, datadir):
    damage_own_transfers(datadir)

    result = shell("chain", "import", "chain.dat")

    assert result.code == 0
    assert "the table 'own' is unreadable" in result.err


def test_failed_import_has_the_warning_inside_its_json_error(shell, datadir):
    damage_own_transfers(datadir)
    with datadir.with_name("chain.dat").open("ab") as file:
        file.write(b"cut")

    result = shell("chain", "import", "chain.dat", "--json")

    assert result.code == EXIT_FAILURE
    assert "is unreadable" in str(json.loads(result.err))


def test_import_warns_of_blocks_that_a_changed_spec_disconnects(shell, datadir):
    upgrade = "[upgrades]\nmax_block_bytes = [{height = 2, value = 2000000}]\n"
    (datadir / "spec.toml").write_text(SPEC_TEXT + upgrade)

    result = shell("chain", "import", "chain.dat")

    assert result.code == 0
    assert "disconnected" in result.err
