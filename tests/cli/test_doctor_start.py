"""`pychain doctor` fails for a directory that a node would refuse, and changes nothing."""

from pathlib import Path

import pytest

from pychain.chain.spec import parse_spec
from pychain.daemon.store.lmdb_store import LmdbStore
from tests.cli.run import Shell
from tests.cli.stopped_node import MINER
from tests.daemon.process import Daemon
from tests.support import user_rules
from tests.support.kills import read_tree

UPGRADE = "max_block_bytes = { height = 2, value = 3000000 }\n"
NOTIFY_SETTINGS = f'network = "dev"\nwalletnotify = "true"\nwatch = ["{MINER}"]'
NEWER_BACKLOG = '{"format": "pychain-walletnotify", "version": 99}'
SPEC_TEXT = (Path(__file__).parents[2] / "pychain/chain/networks/dev.toml").read_text()


@pytest.fixture
def refusals(capsys, tmp_path, monkeypatch):
    """Returns a function that runs `doctor` on the directory `node`, and returns why no node would start there."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYCHAIN_P2P_PORT", "0")
    monkeypatch.setenv("PYCHAIN_API_PORT", "0")
    Path("node").mkdir(mode=0o700)

    def run(*options):
        before = read_tree(tmp_path / "node")
        findings = Shell(capsys)("doctor", "--json", "--datadir", "node", *options).json
        assert read_tree(tmp_path / "node") == before
        return " ".join(each["advice"] for each in findings if each["check"] == "start" and not each["ok"])

    return run


@pytest.mark.parametrize(
    ("files", "reason"),
    [
        ({".restoring": ""}, "half restored"),
        ({"node.key": "short"}, "not a node key"),
        ({"blocks": ""}, "blocks must be a directory"),
        ({".cookie/other": ""}, ".cookie must not"),
        ({"node.log/other": ""}, "node.log"),
        ({"pychain.toml": 'plugins = ["gone.py"]'}, "gone.py"),
        ({"pychain.toml": 'web_dir = "gone"'}, "web_dir"),
        ({"pychain.toml": 'api_tls_cert = "gone.crt"\napi_tls_key = "gone.key"'}, "gone.crt"),
        ({"pychain.toml": 'apps = ["node/bad.py"]', "bad.py": "1 / 0"}, "bad.py"),
        ({"pychain.toml": NOTIFY_SETTINGS, "walletnotify.json": NEWER_BACKLOG}, "run that release"),
    ],
)
def test_doctor_reports_a_file_that_the_node_refuses(refusals, files, reason):
    assert not refusals()

    for name, text in files.items():
        Path("node", name).parent.mkdir(exist_ok=True)
        Path("node", name).write_text(text)

    assert reason in refusals()


def test_doctor_reports_a_setting_that_would_open_a_closed_network(refusals, capsys):
    Shell(capsys).ok("network", "create", "office", "--datadir", "node")
    assert not refusals()

    Path("node/pychain.toml").write_text('api_host = "0.0.0.0"')

    assert "api_open_reads" in refusals()


@pytest.mark.wide
def test_doctor_compares_the_stored_chain_with_the_directory(refusals, tmp_path):
    rules = SPEC_TEXT.replace('"dev"', '"lab"').replace("pychain dev", "lab").partition("[upgrades]")[0]
    text = f"{rules}\n[upgrades]\n{UPGRADE}"
    spec = Path("node/spec.toml")
    spec.write_text(text)
    with Daemon(tmp_path / "node").wait_ready() as node:
        node.rpc("generatetoaddress", 3, MINER)
        assert node.stop() == 0
    assert not refusals()

    spec.write_text(text.replace("maturity = 1", "maturity = 2"))
    assert "edited or replaced" in refusals()

    spec.write_text(text.removesuffix(UPGRADE))
    assert "does not have that upgrade" in refusals()

    spec.write_text(text)
    LmdbStore(Path("node"), parse_spec(text).genesis_hash, closed=True).close()
    assert "belongs to a closed network" in refusals()


@pytest.mark.wide
def test_doctor_passes_a_node_that_gets_its_rules_on_the_command_line(refusals, tmp_path):
    rules = str(user_rules.write_rules(tmp_path))
    Path("node/spec.toml").write_text(user_rules.NETWORK.toml())
    with Daemon(tmp_path / "node", plugins=[rules]).wait_ready() as node:
        assert node.stop() == 0

    assert not refusals()
    assert not refusals("--plugin", rules)
