"""A stored node keeps its keys and its pending payments, and its earlier payments count as its own."""

from pathlib import Path

import pytest
from packaging.version import Version

from pychain.base.units import COIN
from pychain.client import BlockingClient, RefusedError
from pychain.wallet.keys import dev_key
from tests.cli.run import Shell
from tests.daemon.process import Daemon
from tests.integration.stored.make import LANDLORD
from tests.integration.stored.test_stored_data import RELEASES, ReleaseData

WITH_KEYS = [release for release in RELEASES if '\n "keyed": {' in (release / "answers.json").read_text()]
WITH_ADOPTION = [release for release in RELEASES if Version(release.name) >= Version("0.20")]


def pay(datadir: Path, key: str, coins: int = 5, memo: str = "rent") -> str:
    with BlockingClient.connect(datadir=datadir) as client:
        return client.pay(dev_key(0), LANDLORD, coins * COIN, memo=memo, idempotency_key=key)


@pytest.mark.parametrize("first_step", ["start", pytest.param("reindex", marks=pytest.mark.wide)])
@pytest.mark.parametrize("release", WITH_KEYS, ids=lambda release: release.name)
def test_stored_node_keeps_its_keys_and_pays_the_next_rent(release, first_step, tmp_path, capsys):
    txids = ReleaseData(release, tmp_path).answers["keyed"]
    datadir = tmp_path / "keyed" / "node"
    if first_step == "reindex":
        Shell(capsys, "--datadir", str(datadir)).ok("chain", "reindex")

    # The second start reads what the first has migrated.
    for month in ("february", "march"):
        with Daemon(datadir, network="dev").wait_ready() as node:
            node.wait_until(lambda: txids["pending"] in node.rpc("getrawmempool"))
            assert pay(datadir, "rent-january") == txids["rent"]
            assert pay(datadir, "deposit", coins=15) == txids["pending"]
            assert pay(datadir, f"rent-{month}") in node.rpc("getrawmempool")
            node.kill()


@pytest.mark.parametrize("release", WITH_KEYS, ids=lambda release: release.name)
def test_stored_node_offers_its_deep_payments_again(release, tmp_path):
    txids = ReleaseData(release, tmp_path).answers["keyed"]
    datadir = tmp_path / "keyed" / "node"
    with Daemon(datadir, network="dev").wait_ready() as node:
        _, _, stranger = node.rpc("getblock", node.rpc("getblockhash", 1))["tx"]
        node.rpc("invalidateblock", node.rpc("getblockhash", 1))
        node.wait_until(lambda: {txids["rent"], stranger} <= set(node.rpc("getrawmempool")))
        node.kill()

    # Only local transfers are in the log, so only they survive the kill.
    with Daemon(datadir, network="dev").wait_ready() as node:
        assert node.rpc("gettransferstatus", txids["rent"])["status"] == "pending"
        # A store of 0.18 cannot tell whose they were.
        assert node.rpc("gettransferstatus", stranger)["status"] == ("pending" if release.name == "0.18" else "unknown")


def test_store_with_an_archive_remembers_another_nodes_payment(tmp_path):
    ReleaseData(WITH_KEYS[-1], tmp_path)
    datadir = tmp_path / "keyed" / "node"
    with Daemon(datadir, network="dev").wait_ready(), pytest.raises(RefusedError, match="idempotency-key-ambiguous"):
        pay(datadir, "new here", coins=1, memo="")


@pytest.mark.parametrize("first_step", ["start", pytest.param("reindex", marks=pytest.mark.wide)])
@pytest.mark.parametrize("release", WITH_ADOPTION, ids=lambda release: release.name)
def test_stored_node_repeats_only_the_payment_that_it_has_adopted(release, first_step, tmp_path, capsys):
    ReleaseData(release, tmp_path)
    datadir = tmp_path / "adopted" / "node"
    if first_step == "reindex":
        Shell(capsys, "--datadir", str(datadir)).ok("chain", "reindex")

    with Daemon(datadir, network="dev").wait_ready() as node:
        assert pay(datadir, "a new gift", coins=1, memo="gift") in node.rpc("getrawmempool")
        with pytest.raises(RefusedError, match="idempotency-key-ambiguous"):
            pay(datadir, "a new loan", coins=1, memo="loan")
