"""Every command uses each common option, or warns that it does not."""

import json
from pathlib import Path

import click
import pytest

from pychain.cli.context import Context
from pychain.cli.main import cli
from pychain.cli.unused_options import FLAGS, SELECTION, unused_options
from tests.cli.run import Shell
from tests.cli.test_json_fields import list_commands
from tests.json_fields.tours import NOT_RECORDED

WITHOUT_NETWORK = ("app check", "app new", "completion", "version")
"""The commands on which nobody expects a selected node to have an effect."""
NEED_REAL_INPUT = ("restore", "verify", "network join", "network publish", "network restore", "wallet shared add")
"""They check a file or an invitation first. Their own tests select the directory and the network."""
ARGUMENTS = {
    "chain tx": "0" * 64,
    "network invite": "anna",
    "network link": "anna",
    "wallet bump": "0" * 64,
    "wallet shared create": "joint anna ben",
}
"""What takes a command to its options, where the word `1` for each required argument does not."""


class Noticed(BaseException):
    """Ends a command as soon as it looks at the option."""


class WatchedOptions(dict):
    def __init__(self, watched):
        super().__init__()
        self._watched = watched

    def get(self, name, default=None):
        if name == self._watched:
            raise Noticed
        return super().get(name, default)


class WatchedContext(Context):
    def warn(self, text):
        assert "has no effect" in text
        raise Noticed

    def add_options_to_hints(self, text):
        return text  # repeating an option in advice is no use of it


def required_arguments(line):
    command = cli
    for word in line.split():
        command = command.get_command(click.Context(command), word)
    required = [each for each in command.params if each.required]
    return [word for each in required for word in ([each.opts[0], "1"] if isinstance(each, click.Option) else ["1"])]


def find_fault(line, name):
    arguments = ARGUMENTS[line].split() if line in ARGUMENTS else required_arguments(line)
    context = WatchedContext(WatchedOptions(name))
    try:
        cli.main([FLAGS[name], "dev", *line.split(), *arguments], "pychain", standalone_mode=False, obj=context)
    except Noticed:
        return None
    except Exception as error:
        return f"it ended too early, so add it to ARGUMENTS: {error}"
    return "it ignores the option, so add it to pychain/cli/unused_options.py"


@pytest.mark.wide
@pytest.mark.parametrize("name", [*SELECTION, "plugins"])
def test_every_command_reads_the_option_or_warns(name, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("1").write_text("1\n")
    lines = [line for line in list_commands(cli) if line not in (*WITHOUT_NETWORK, *NEED_REAL_INPUT)]
    if name == "plugins":  # Commands for a node accept that node's plugins, whether they need its rules or not.
        lines = [line for line in lines if "datadir" in unused_options(line.split()) and line != "rpc-auth"]

    faults = [f"{line}: {fault}" for line in lines if (fault := find_fault(line, name))]

    assert len(lines) > 20
    assert not faults, "\n".join(faults)


def test_commands_without_json_output_warn_of_json():
    # `console` prints JSON without fixed fields, and `node` has a test below.
    assert {line for line in NOT_RECORDED if not unused_options(line.split()).get("json")} == {"console", "node"}


@pytest.mark.parametrize("log_format", ["text", "json"])
def test_node_warns_of_json_unless_its_log_has_that_format(capsys, monkeypatch, log_format):
    monkeypatch.setattr("pychain.daemon.process.run", lambda settings: None)

    result = Shell(capsys)("node", "--network", "dev", "--json", "--log-format", log_format)

    assert ("--log-format json" in result.err) == (log_format == "text")


def test_miner_with_a_url_warns_of_a_selected_node(capsys):
    assert "--network has no effect" in Shell(capsys)("miner", "127.0.0.1:1", "--network", "dev").err


def test_network_restore_warns_of_a_spec_file(capsys, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    shell = Shell(capsys)
    shell.ok("network", "create", "office", "--datadir", "old")

    for network, warnings in (("office", 0), ("./other.toml", 1)):
        result = shell("network", "restore", "old/network.key", "--datadir", f"new{warnings}", "--network", network)
        assert (result.code, result.err.count("has no effect")) == (0, warnings)
        assert "other.toml" not in result.out


def test_warning_leaves_json_results_and_errors_whole(capsys):
    shell = Shell(capsys, "--datadir", "lab", "--json")

    result = shell("rpc-auth", "alice")
    assert "api_users" in result.json
    assert result.err.startswith("warning: --datadir")

    assert "--datadir has no effect on `devnet down`" in json.loads(shell("devnet", "stop").err)["error"]["message"]


def test_advice_gets_no_option_that_its_command_would_warn_of():
    text = Context({"datadir": "a"}).add_options_to_hints("`pychain rpc-auth x`, `pychain node`")

    assert text == "`pychain rpc-auth x`, `pychain node --datadir a`"
