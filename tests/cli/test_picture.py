"""`--plot` ignores the user's settings for matplotlib, and a failed plot loses no result."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.cli.run import EXIT_FAILURE, Shell

COMMANDS = {
    "bench": ["bench", "mining", "--seconds", "0.001"],
    "run": ["sim", "run", "race", "--nodes", "2", "--set", "blocks=2"],
    "sweep": ["sim", "sweep", "race", "--nodes", "2", "--set", "blocks=2", "--seeds", "1", "--jobs", "1"],
}


@pytest.mark.wide
@pytest.mark.parametrize("settings", [b"text.usetex: True\nunknown: 1\n", b"# caf\xe9\n"], ids=["LaTeX", "Latin-1"])
def test_plot_is_written_in_a_notebook_and_under_any_matplotlibrc(tmp_path: Path, settings: bytes) -> None:
    (tmp_path / "matplotlibrc").write_bytes(settings)
    variables = {"MPLBACKEND": "module://matplotlib_inline.absent", "MATPLOTLIBRC": str(tmp_path / "matplotlibrc")}
    command = [sys.executable, "-m", "pychain", *COMMANDS["bench"], "--plot", "plot.png"]

    done = subprocess.run(command, cwd=tmp_path, env=os.environ | variables, capture_output=True, check=False)

    assert done.returncode == 0, done.stderr
    assert b"matplotlibrc" not in done.stderr
    assert (tmp_path / "plot.png").read_bytes().startswith(b"\x89PNG")


@pytest.mark.parametrize("name", ["bench", "run"])
def test_plot_ignores_settings_of_the_process_and_keeps_them(capsys, monkeypatch, tmp_path: Path, name: str) -> None:
    import matplotlib

    monkeypatch.setitem(matplotlib.rcParams, "figure.facecolor", "#123456")
    monkeypatch.setenv("MPLBACKEND", "svg")

    assert Shell(capsys)(*COMMANDS[name], "--plot", str(tmp_path / "plot.svg")).code == 0

    assert "#123456" not in (tmp_path / "plot.svg").read_text("utf-8")
    assert (matplotlib.rcParams["figure.facecolor"], os.environ["MPLBACKEND"]) == ("#123456", "svg")


@pytest.mark.parametrize("name", COMMANDS)
@pytest.mark.parametrize("error", [RuntimeError("no xelatex"), OSError(28, "the disk is full")], ids=["drawn", "saved"])
def test_failed_plot_loses_no_result(capsys, monkeypatch, tmp_path: Path, name: str, error: Exception) -> None:
    def fail(*_, **__):
        raise error

    monkeypatch.setattr("matplotlib.figure.Figure.savefig", fail)

    result = Shell(capsys)(*COMMANDS[name], "--json", "--plot", str(tmp_path / "plot.png"))

    assert result.code == EXIT_FAILURE
    assert error.args[-1] in result.err
    assert result.json["digest" if name == "run" else "rows"]
