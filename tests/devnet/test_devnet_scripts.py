"""The devnet's commands in a script: how signals end them, and a --for that has no effect."""

import signal
import subprocess
import sys

import pytest

from tests.cli.run import EXIT_FAILURE, Shell
from tests.cli.terminal import PYCHAIN, TIMEOUT_S
from tests.devnet.output import STATUS_LINE, read_until
from tests.support.waiting import wait_until


@pytest.fixture(scope="module")
def directory(tmp_path_factory):
    return str(tmp_path_factory.mktemp("scripts") / "devnet")


@pytest.fixture(scope="module", autouse=True)
def up(directory):
    """The result of the command that has started a detached devnet."""
    options = ["-n", "1", "--network", "dev", "--no-mine", "--detach", "--for", "1s", "--dir", directory]
    yield subprocess.run([*PYCHAIN, "devnet", "up", *options], check=True, capture_output=True, text=True)
    subprocess.run([*PYCHAIN, "devnet", "down", "--dir", directory], check=True)


def test_detached_devnet_warns_that_it_ignores_for(up, directory):
    assert "--for has no effect" in up.stderr
    assert f"`pychain devnet down --dir {directory}`" in up.stderr


@pytest.mark.parametrize(
    ("options", "warns"), [("--for 3s", True), ("--for 30s", True), ("--for 0.3 --every 0.2", False)]
)
def test_chaos_warns_if_it_ends_before_its_first_reorganisation(directory, capsys, options, warns):
    result = Shell(capsys, "--dir", directory)("devnet", "chaos", *options.split())

    assert (result.code, "--every" in result.err) == (0, warns)


@pytest.mark.parametrize(
    ("words", "code"),
    [
        ("chaos --every 0.1 --for 1h", -signal.SIGINT),
        ("chaos --every 0.1", EXIT_FAILURE),
        ("view", EXIT_FAILURE),
        ("logs -f", 0),
    ],
)
def test_command_dies_of_ctrl_c_unless_that_is_its_normal_end(directory, monkeypatch, words, code):
    monkeypatch.setenv("BROWSER", "true")
    with subprocess.Popen([*PYCHAIN, "devnet", *words.split(), "--dir", directory], stdout=subprocess.PIPE) as command:
        assert command.stdout.readline()

        command.send_signal(signal.SIGINT)
        command.communicate(timeout=TIMEOUT_S)

    assert command.returncode == code


@pytest.mark.wide
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM], ids=lambda number: number.name)
def test_copies_of_a_signal_do_not_kill_the_nodes(tmp_path, number):
    program = """
import pychain.cli, pychain.system.signal_copies
pychain.system.signal_copies.COPY_WINDOW_S = 600
pychain.cli.begin()
"""
    words = ["devnet", "up", "-n", "1", "--network", "dev", "--no-mine", "--dir", str(tmp_path / "devnet")]
    with subprocess.Popen([sys.executable, "-c", program, *words], stdout=subprocess.PIPE, text=True) as command:
        read_until(command.stdout, STATUS_LINE)

        def has_ended_after_signal():
            command.send_signal(number)
            return command.poll() is not None

        wait_until(has_ended_after_signal)

    assert command.returncode == 0
    assert not list(tmp_path.rglob("ready.json")), "a node that stops cleanly removes this file"
