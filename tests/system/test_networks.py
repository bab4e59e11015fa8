"""Tests of finding a network by its name, its data directory or its spec.

The first three fields of `locate`'s result are the network's name, its data directory and the path of its spec.
"""

import os
from pathlib import Path

import pytest

from pychain.base.errors import ConfigError
from pychain.system.networks import chosen_datadir, data_directory, known_networks, locate


@pytest.fixture(autouse=True)
def empty_home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("HOME", "XDG_DATA_HOME"):
        monkeypatch.setenv(name, str(tmp_path / "home"))


def make_datadir(directory: Path, name: str) -> Path:
    directory.mkdir(parents=True)
    (directory / "spec.toml").write_text(f'name = "{name}"\n')
    return directory


def test_data_directory_gives_the_network_unless_one_is_chosen(tmp_path: Path) -> None:
    directory = make_datadir(tmp_path / "data", "office")
    assert locate(datadir=directory, environ={})[:3] == ("office", directory, directory / "spec.toml")
    assert locate(environ={"PYCHAIN_DATADIR": str(directory)}).name == "office"
    assert locate("dev", directory, environ={})[:3] == ("dev", directory, None)
    assert locate(datadir=directory, environ={"PYCHAIN_NETWORK": "test"}).name == "test"
    (directory / "pychain.toml").write_text('network = "race"\n')
    assert locate(datadir=directory, environ={}).name == "race"


def test_named_network_prefers_the_spec_in_the_chosen_directory(tmp_path: Path) -> None:
    default_directory = make_datadir(data_directory(None, "office"), "office")
    same_network, other_network = make_datadir(tmp_path / "same", "office"), make_datadir(tmp_path / "other", "lab")
    assert locate(environ={"PYCHAIN_NETWORK": "office"})[:3] == (
        "office",
        default_directory,
        default_directory / "spec.toml",
    )
    assert locate("office", same_network, environ={})[:3] == ("office", same_network, same_network / "spec.toml")
    assert locate("office", other_network, environ={})[:3] == ("office", other_network, default_directory / "spec.toml")
    assert locate(environ={}).name == "main"


@pytest.mark.parametrize("name", ["ofice", "..", "lab"])
def test_unknown_network_error_lists_the_known_networks(name: str) -> None:
    make_datadir(data_directory(None, "office"), "office")
    with pytest.raises(ConfigError, match=r"unknown.*dev, office.*network join"):
        locate(name, environ={})


def test_network_with_a_spec_in_its_default_directory_is_known() -> None:
    make_datadir(data_directory(None, "office"), "office")
    make_datadir(data_directory(None, "office.bak"), "office")
    make_datadir(data_directory(None, "office-old"), "office")
    assert known_networks()[-1] == "office"


def test_known_networks_does_not_wait_for_a_spec_that_is_a_pipe() -> None:
    data_directory(None, "lab").mkdir(parents=True)
    os.mkfifo(data_directory(None, "lab") / "spec.toml")
    assert "main" in known_networks()


def test_chosen_directory_is_found_without_a_network(tmp_path: Path) -> None:
    (tmp_path / "a.toml").write_text('network = "not-yet"\ndatadir = "/from/file"\n')
    assert chosen_datadir(None, None, {}) is None
    assert chosen_datadir(None, str(tmp_path / "a.toml"), {}) == "/from/file"
    assert chosen_datadir(None, str(tmp_path / "a.toml"), {"PYCHAIN_DATADIR": "/variable"}) == "/variable"
