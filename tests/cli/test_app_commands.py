"""`pychain app show`, `receipts`, `table --csv` and `import` against a daemon."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from pychain.client import BlockingClient
from pychain.wallet import dev_key
from tests.apps.chain import FILES
from tests.cli.run import Shell
from tests.daemon.process import Daemon


@pytest.fixture(scope="module")
def datadir(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    directory = tmp_path_factory.mktemp("land") / "data"
    with Daemon(directory, network="dev", apps=[str(FILES / "land.py")]).wait_ready() as daemon:
        yield daemon.datadir


@pytest.fixture
def client(datadir: Path) -> Iterator[BlockingClient]:
    """A client of the node, whose chain and mempool are emptied after the test."""
    with BlockingClient.connect(datadir=datadir) as connected:
        snapshot = connected.call("dev_snapshot")
        yield connected
        connected.call("dev_revert", snapshot)


@pytest.fixture
def shell(datadir: Path, capsys: pytest.CaptureFixture[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Shell:
    monkeypatch.chdir(tmp_path)
    return Shell(capsys, "--datadir", str(datadir))


def mine(client: BlockingClient) -> None:
    client.call("generatetoaddress", 1, client.address(dev_key(9)))


def test_show_lists_the_declarations(shell: Shell, client: BlockingClient) -> None:
    client.app("land").rows("notes")  # waits until the application is at the tip
    assert shell.ok("app", "show", "land", "--json").json == client.call("getapp", "land")
    text = shell.ok("app", "show", "land").out
    assert "parcels: Table[tuple[str, int], Parcel]" in text
    assert "register(district: str, number: int, parcel: Parcel, replaces: bool = false)\n      Adds a parcel." in text
    assert text.count("Parcel(name: str, area: int, owner: Address | None, corners: tuple[int, ...])") == 1
    assert "lands" in shell.fails(2, "app", "show", "lands")


def test_receipts_are_filtered_and_newest_first(shell: Shell, client: BlockingClient) -> None:
    def list_txids(*options: str) -> list[str]:
        return [each["txid"] for each in shell.ok("app", "receipts", "land", *options, "--json").json]

    calls = [("visit", {"name": "a", "parts": 0}), ("visit", {"name": ""}), *[("visit", {"name": "a"})] * 20]
    failed, refused, *done = client.app("land").send_many(dev_key(0), calls)
    assert (list_txids(), list_txids("--status=pending", "--limit=2")) == ([], done[:-3:-1])
    mine(client)
    assert list_txids() == done[::-1]
    assert list_txids("--status=refused", "--limit=1") == list_txids(refused) == [refused]
    frames = shell.ok("app", "receipts", "land", failed).out.splitlines()[-2:]
    assert [line.split() for line in frames] == [
        ["traceback", "land.py:36", "in", "visit"],
        ["land.py:14", "in", "share"],
    ]
    assert "00" * 32 in shell.fails(1, "app", "receipts", "land", "00" * 32)
    assert "lands" in shell.fails(2, "app", "receipts", "lands", failed)


def test_table_is_written_as_csv(shell: Shell, client: BlockingClient) -> None:
    client.app("land").send(dev_key(0), "note", key="é", value="=1+1")
    mine(client)
    assert shell.ok("app", "table", "land", "notes", "--csv", "a.csv", "--json").json == {"file": "a.csv", "rows": 1}
    assert Path("a.csv").read_bytes() == "\ufeffkey,value\r\né,'=1+1\r\n".encode()
    assert "nowhere" in shell.fails(2, "app", "table", "land", "notes", "--csv", "nowhere/a.csv")
