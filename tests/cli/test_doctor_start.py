"""`pychain doctor` fails for a directory that a node would refuse, and changes nothing."""

import os
from pathlib import Path
from unittest.mock import Mock

import pytest

from pychain.base.errors import ConfigError
from pychain.chain.spec import parse_spec
from pychain.cli.doctor.files import check_chain
from pychain.daemon.store.errors import StoreRefusedError
from pychain.daemon.store.lmdb_store import LmdbStore
from tests.cli.run import Shell
from tests.cli.stopped_node import MINER
from tests.daemon.process import Daemon
from tests.support import user_rules
from tests.support.kills import read_tree
from tests.support.users import require_other_users

UPGRADE = "max_block_bytes = { height = 2, value = 3000000 }\n"
NOTIFY_SETTINGS = f'network = "dev"\nwalletnotify = "true"\nwatch = ["{MINER}"]'
NEWER_BACKLOG = '{"format": "pychain-walletnotify", "version": 99}'
SPEC_TEXT = (Path(__file__).parents[2] / "pychain/chain/networks/dev.toml").read_text()
LAB_RULES = SPEC_TEXT.replace('"dev"', '"lab"').replace("pychain dev", "lab").partition("[upgrades]")[0]


@pytest.fixture
def refusals(capsys, tmp_path, monkeypatch):
    """Returns a function that runs `doctor` on the directory `node`, and returns why no node would start there.

    With `notes`, that function returns the remarks about the start that are no failure.
    """
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYCHAIN_P2P_PORT", "0")
    monkeypatch.setenv("PYCHAIN_API_PORT", "0")
    Path("node").mkdir(mode=0o700)

    def run(*options, notes=False):
        before = read_tree(tmp_path / "node")
        findings = Shell(capsys)("doctor", "--json", "--datadir", "node", *options).json
        assert read_tree(tmp_path / "node") == before
        if notes:
            return " ".join(each["message"] for each in findings if each["check"] == "start" and each["ok"])
        return " ".join(each["advice"] for each in findings if each["check"] == "start" and not each["ok"])

    return run


@pytest.mark.parametrize(
    ("files", "reason"),
    [
        ({".restoring": ""}, "half restored"),
        ({"node.key": "short"}, "not a node key"),
        ({"blocks": ""}, "blocks must be a directory"),
        ({".cookie/other": ""}, ".cookie must not"),
        ({".reader/other": ""}, ".reader must not"),
        ({".notified/other": ""}, ".notified"),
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
    Path("lab.toml").write_text(LAB_RULES)
    Shell(capsys).ok("network", "close", "--network", "./lab.toml", "--datadir", "node")
    assert not refusals()

    Path("node/pychain.toml").write_text("relay_server = true")

    assert "closed networks never use" in refusals()


@pytest.mark.wide
def test_doctor_compares_the_stored_chain_with_the_directory(refusals, tmp_path):
    text = f"{LAB_RULES}\n[upgrades]\n{UPGRADE}"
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


@pytest.mark.parametrize("has_other_plugin", [False, True])
def test_doctor_only_names_a_rule_that_the_command_line_may_add(refusals, tmp_path, has_other_plugin):
    fork = f'retarget = {{ height = 9, rule = "{user_rules.NAME}" }}'
    Path("node/spec.toml").write_text(f"{LAB_RULES}\n[upgrades]\n{fork}\n")
    if has_other_plugin:
        Path("node/other.py").write_text(user_rules.SOURCE.replace("-v1", "-v0"))
        Path("node/pychain.toml").write_text('plugins = ["other.py"]')

    assert not refusals()
    assert user_rules.NAME in refusals(notes=True)
    assert not refusals("--plugin", str(user_rules.write_rules(tmp_path)), notes=True)


def test_doctor_checks_the_settings_of_a_closed_network(refusals, capsys):
    Shell(capsys).ok("network", "create", "office", "--datadir", "node")
    Path("node/pychain.toml").write_text('api_host = "0.0.0.0"')
    assert not refusals(notes=True)

    Path("node/pychain.toml").write_text('api_host = "0.0.0.0"\nweb_dir = "gone"')
    assert "web_dir" in refusals()


def test_output_of_a_plugin_stays_out_of_the_report(refusals):
    Path("node/rules.py").write_text(f"{user_rules.SOURCE}\nprint('loaded')")
    Path("node/pychain.toml").write_text('plugins = ["rules.py"]')

    assert not refusals()


@pytest.mark.parametrize("setting", ["plugins", "apps"])
@pytest.mark.parametrize("writer", ["owner", "group"])
def test_doctor_executes_no_code_that_another_user_can_choose(refusals, tmp_path, setting, writer):
    trace = tmp_path / "executed"
    Path("node/own.py").write_text(f"open({str(trace)!r}, 'w').close()")
    Path("node/pychain.toml").write_text(f'{setting} = ["own.py"]')
    if writer == "group":
        Path("node").chmod(0o770)
    else:
        require_other_users()
        os.chown("node", 12345, 12345)

    notes = refusals(notes=True)

    assert not trace.exists()
    assert "not loaded" in notes
    assert not refusals()


@pytest.mark.parametrize(("error", "advice"), [(StoreRefusedError, "use the version"), (ConfigError, "correct that")])
def test_other_version_is_advised_only_for_a_refused_store(tmp_path, monkeypatch, error, advice):
    monkeypatch.setattr("pychain.daemon.store.inspection.check_store", Mock(side_effect=error("planted")))
    (finding,) = check_chain(tmp_path)
    assert finding.advice.startswith(advice)
