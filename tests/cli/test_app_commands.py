"""`pychain app show`, `receipts`, `table --csv` and `import` against a daemon."""

import json
import subprocess
import sys
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest

from pychain.chain.spec import packaged_spec
from pychain.cli.app import imported
from pychain.cli.app.imported import SentCall, find_resumed_rows
from pychain.cli.app.sheets import Row
from pychain.client import BlockingClient, UnreachableError
from pychain.client.delivery import Delivery
from pychain.client.payments import Payer
from pychain.testing.dev_copy import dev_copy_text
from pychain.wallet import dev_key
from tests.cli.payer import PASSWORD
from tests.cli.run import EXIT_FAILURE, EXIT_USAGE, Shell
from tests.daemon.process import Daemon
from tests.extras.apps.chain import FILES
from tests.support.waiting import wait_until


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


@contextmanager
def background_miner(client: BlockingClient) -> Iterator[None]:
    """Mines pending transfers in a thread until the `with` block ends."""
    stop = threading.Event()

    def run() -> None:
        while not stop.wait(0.02):
            if client.call("getmempoolinfo")["size"]:
                mine(client)

    miner = threading.Thread(target=run)
    miner.start()
    try:
        yield
    finally:
        stop.set()
        miner.join()


def import_visits(shell: Shell, text: str, *options: str) -> tuple[int, Any]:
    """Imports CSV text as calls of the action `land.visit`. Returns the exit code and the JSON report or error."""
    Path("visits.csv").write_text(text)
    result = shell("app", "import", "land", "visit", "visits.csv", "--json", *options)
    return result.code, json.loads(result.out or result.err)


def test_show_lists_the_declarations(shell: Shell, client: BlockingClient) -> None:
    client.app("land").rows("notes")  # waits until the application is at the tip
    assert shell.ok("app", "show", "land", "--json").json == client.call("getapp", "land")
    text = shell.ok("app", "show", "land").out
    assert "parcels: Table[tuple[str, int], Parcel]" in text
    assert "register(district: str, number: int, parcel: Parcel, replaces: bool = false)\n      Adds a parcel." in text
    assert text.count("Parcel(name: str, area: int, owner: Address | None, corners: tuple[int, ...])") == 1
    assert "lands" in shell.fails(EXIT_USAGE, "app", "show", "lands")


def test_receipts_are_filtered_and_newest_first(shell: Shell, client: BlockingClient) -> None:
    def list_txids(*options: str) -> list[str]:
        return [each["txid"] for each in shell.ok("app", "receipts", "land", *options, "--json").json]

    # The first call divides by zero, the second is refused for its empty name, and the other 20 succeed.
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
    assert "00" * 32 in shell.fails(EXIT_FAILURE, "app", "receipts", "land", "00" * 32)
    assert "lands" in shell.fails(EXIT_USAGE, "app", "receipts", "lands", failed)


def test_table_is_written_as_csv(shell: Shell, client: BlockingClient) -> None:
    client.app("land").send(dev_key(0), "note", key="é", value="=1+1")
    mine(client)
    assert shell.ok("app", "table", "land", "notes", "--csv", "a.csv", "--json").json == {"file": "a.csv", "rows": 1}
    assert Path("a.csv").read_bytes() == "\ufeffkey,value\r\né,'=1+1\r\n".encode()
    assert "nowhere" in shell.fails(EXIT_USAGE, "app", "table", "land", "notes", "--csv", "nowhere/a.csv")


def test_call_prints_the_traceback(shell: Shell) -> None:
    assert "land.py:14 in share" in shell("app", "call", "land", "visit", "name=a", "parts=0", "--dev-key=0").out


def test_text_survives_an_export_and_an_import(shell: Shell, client: BlockingClient) -> None:
    land, notes = client.app("land"), {"=1+1": "'x", "'x": "=1+1", "-": 'a\r\n"b";'}
    land.send_many(dev_key(0), [("note", {"key": key, "value": value}) for key, value in notes.items()])
    mine(client)
    shell.ok("app", "table", "land", "notes", "--csv", "notes.csv")
    land.send_many(dev_key(0), [("note", {"key": key, "value": ""}) for key in notes])
    mine(client)
    assert "Sent: 3." in shell.ok("app", "import", "land", "note", "notes.csv", "--dev-key=1").out
    mine(client)
    assert dict(land.rows("notes")) == notes


def test_import_sends_a_possible_total_only_as_written(shell: Shell, client: BlockingClient) -> None:
    code, failure = import_visits(shell, "Visits\nname,parts\nTotal,1.0\n", "--dev-key=8")
    assert code == 2
    assert ":3: this row looks like a total" in failure["error"]["message"]

    result = shell("app", "import", "land", "visit", "visits.csv", "--dev-key=8", "--as-written", "--json")
    mine(client)
    assert result.json["sent"] == 1
    assert "header in line 2" in result.err


@pytest.mark.usefixtures("client")
def test_json_error_of_import_has_a_line_for_each_mistake(shell: Shell) -> None:
    _, result = import_visits(shell, 'name,parts\na,x\nb,"y\n\x1bz"\n', "--dev-key=0")

    lines = result["error"]["message"].split("\n")
    assert [line.split()[0] for line in lines] == ["visits.csv:2:", "visits.csv:3:", "nothing"]
    assert all(line.isprintable() for line in lines)


def test_import_sends_nothing_if_a_row_has_a_mistake(shell: Shell, client: BlockingClient) -> None:
    code, result = import_visits(shell, "name,parts\n" + "a,1\n" * 999 + "b,1.5", "--dev-key=0")
    assert (code, result["error"]["message"].partition(" ")[0]) == (2, "visits.csv:1001:")
    Path("visits.csv").write_text("name,parts\n" + "b,x\n" * 30)
    code, _, error = shell("app", "import", "land", "visit", "visits.csv", "--dev-key=0")
    *lines, summary = error.splitlines()
    assert [line.partition(" ")[0] for line in lines] == [f"visits.csv:{number}:" for number in range(2, 22)]
    assert (code, "30 mistakes" in summary, client.call("getrawmempool")) == (2, True, [])


def test_import_skips_one_row_for_each_done_or_pending_call(shell: Shell, client: BlockingClient) -> None:
    client.app("land").send(dev_key(1), "visit", name="c")
    import_visits(shell, "name,parts\na,\n,1\nb,0", "--dev-key=0")
    mine(client)
    import_visits(shell, "name,parts\nb,\n,2", "--dev-key=0")
    # Dev key 0 now has one successful call (`a,`) and two pending ones (`b,` and `,2`), so three rows are skipped.
    text = "name,parts\n,2\na,\na,\n,1\nb,0\nb,\nc,"
    counts = {"rows": 7, "skipped": 3, "sent": 4}
    skipping = ("--dev-key=0", "--skip-sent")
    assert import_visits(shell, text, *skipping) == (0, counts | {"unsuccessful": [], "doubtful_lines": [2, 3, 7]})
    code, result = import_visits(shell, text, *skipping, "--wait", "--timeout=0.05")
    assert (code, result["sent"], {row["status"] for row in result["unsuccessful"]}) == (1, 0, {"pending"})
    with background_miner(client):
        code, result = import_visits(shell, text, *skipping, "--wait")
    unsuccessful = [(row["line"], row["status"]) for row in result["unsuccessful"]]
    assert (code, unsuccessful) == (1, [(2, "refused"), (5, "refused"), (6, "failed")])
    assert client.app("land").rows("visits") == [("a", 2), ("b", 1), ("c", 2)]
    assert import_visits(shell, text, "--dev-key=0", "--again")[1]["sent"] == 7


def test_import_refuses_to_skip_a_row_whose_value_was_changed_since(shell: Shell, client: BlockingClient) -> None:
    def load(text: str, *options: str) -> str:
        Path("notes.csv").write_text(f"key,value\n{text}")
        return shell.ok("app", "import", "land", "note", "notes.csv", "--dev-key=0", "--wait", *options).out

    def refuse(text: str) -> str:
        Path("notes.csv").write_text(f"key,value\n{text}")
        return shell.fails(EXIT_FAILURE, "app", "import", "land", "note", "notes.csv", "--dev-key=0")

    with background_miner(client):
        assert "--again" not in load("tea,100\ncake,200") + load("tea,120\ncake,220")
        for _ in range(2):  # The second run cannot vouch for the row either.
            error = refuse("tea,100\ncake,250")
            assert (": line 2." in error, "--again" in error, "--skip-sent" in error) == (True, True, True)
            assert error.index("--skip-sent") < error.index("--again")
        assert "Sent: 1." in load("tea,100\ncake,250", "--skip-sent")
        assert dict(client.app("land").rows("notes")) == {"tea": "120", "cake": "250"}
        load("tea,100\ncake,250", "--again")
        assert dict(client.app("land").rows("notes")) == {"tea": "100", "cake": "250"}
        assert "--again" not in load("tea,100\ncake,250")

        land = client.app("land")
        land.wait(land.send(dev_key(1), "note", key="tea", value="90"))
        error = refuse("tea,100\ncake,250")
        assert "Other accounts have made calls" in error
        assert error.index("--skip-sent") < error.index("--again")  # the second would execute each row twice
        assert "Other accounts have made 1 call" in load("tea,100\ncake,250", "--skip-sent")
        # These calls could be those of an interrupted import, but this machine knows that they came from another file.
        assert ": lines 2-3." in refuse("tea,100\ncake,250\nmilk,80")


@pytest.mark.parametrize(
    ("history", "file", "resumed"),
    [
        ("xab", "abcd", "ab"),
        ("aab", "aaba", "aab"),
        ("aBc", "abcd", "ac"),  # a capital letter is a refused call
        ("aBcb", "abcd", "abc"),
        ("abx", "abc", ""),
        ("axb", "abc", "b"),
        ("ab", "ba", "b"),
        ("b", "ab", ""),
    ],
)
def test_only_the_latest_calls_in_the_order_of_the_file_count_as_its_import(
    history: str, file: str, resumed: str
) -> None:
    calls = [SentCall("", each.lower().encode(), has_effect=each.islower()) for each in history]
    rows = [Row(line, each.encode()) for line, each in enumerate(file)]
    skipped = [row for row in rows if file[: row.line + 1].count(file[row.line]) <= history.count(file[row.line])]
    found = find_resumed_rows(calls, skipped, [row for row in rows if row not in skipped])
    assert "".join(file[line] for line in sorted(found)) == resumed


def test_interrupted_repetition_of_an_import_continues_under_the_key_that_it_names(
    shell: Shell, client: BlockingClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An import without --again would send nothing, because the first import has sent every row."""
    send = Payer.send

    async def send_two(payer, sender, orders, deadline, **options):
        error = UnreachableError("the node has gone")
        error.txids = await send(payer, sender, orders[:2], deadline, **options)
        raise error

    import_visits(shell, "name,parts\na,1\nb,1\nc,1", "--dev-key=0")
    words = ("app", "import", "land", "visit", "visits.csv", "--dev-key=0", "--again")
    with monkeypatch.context() as patch:
        patch.setattr(Payer, "send", send_two)
        advice = shell(*words).err.partition("repeat the command with ")[2].split()[:2]
    assert len(client.call("getrawmempool")) == 5

    assert shell(*words, *advice).code == 0
    assert len(client.call("getrawmempool")) == 6


def test_interrupted_import_counts_the_calls_that_it_has_sent(
    shell: Shell, client: BlockingClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    deliver = Delivery.deliver

    async def interrupt_the_second_batch(delivery, *arguments):
        if delivery.txids:
            raise KeyboardInterrupt
        return await deliver(delivery, *arguments)

    monkeypatch.setattr(Delivery, "deliver", interrupt_the_second_batch)
    monkeypatch.setattr("pychain.client.payments.BATCH", 2)
    Path("visits.csv").write_text("name\na\nb\nc")
    assert "At least 2 of 3" in shell("app", "import", "land", "visit", "visits.csv", "--dev-key=0").err
    assert len(client.call("getrawmempool")) == 2


@pytest.mark.wide
def test_import_ends_at_dropped_rows_and_sends_them_when_it_is_repeated(
    shell: Shell, client: BlockingClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    deliver, text = Delivery.deliver, "name,parts\n" + "".join(f"{number},1\n" for number in range(1_001))

    async def drop_row_1000(delivery, *arguments):
        refusal = await deliver(delivery, *arguments)
        if len(delivery.txids) == 1_000:
            client.call("droptransaction", delivery.txids[-1])
        return refusal

    with monkeypatch.context() as patched:
        patched.setattr(Delivery, "deliver", drop_row_1000)
        Path("visits.csv").write_text(text)
        result = shell("app", "import", "land", "visit", "visits.csv", "--dev-key=0")
    assert (result.code, "At least 999 of 1,001" in result.err) == (EXIT_FAILURE, True)

    assert import_visits(shell, text, "--dev-key=0")[1]["sent"] == 2
    assert len({each.memo for each in client.account_pending(dev_key(0))}) == 1_001


def test_resumed_import_does_not_take_the_sequences_of_skipped_rows_that_are_dropped(
    shell: Shell, client: BlockingClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    send, text = Payer.send, "name\na\nb\nc\nd"

    async def drop_b_and_send(*arguments, **options):
        client.call("droptransaction", client.account_pending(dev_key(0))[1].txid)
        return await send(*arguments, **options)

    import_visits(shell, "name\na\nb", "--dev-key=0")
    with monkeypatch.context() as patched:
        patched.setattr(Payer, "send", drop_b_and_send)
        Path("visits.csv").write_text(text)
        result = shell("app", "import", "land", "visit", "visits.csv", "--dev-key=0", "--skip-sent")
    assert (result.code, "up to line 3" in result.err) == (EXIT_FAILURE, True)
    assert len(client.account_pending(dev_key(0))) == 1

    assert import_visits(shell, text, "--dev-key=0") == (0, {"rows": 4, "skipped": 1, "sent": 3, "unsuccessful": []})


def test_import_that_meets_another_payment_advises_a_pause(
    shell: Shell, client: BlockingClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    send, text = Payer.send, "name\npaused"

    async def pay_and_send(*arguments, **options):
        monkeypatch.setattr(Payer, "send", send)
        client.pay(dev_key(0), dev_key(1), 5)
        return await send(*arguments, **options)

    monkeypatch.setattr(Payer, "send", pay_and_send)
    Path("visits.csv").write_text(text)
    result = shell("app", "import", "land", "visit", "visits.csv", "--dev-key=0")

    assert (result.code, "again, while the account pays nothing else" in result.err) == (EXIT_FAILURE, True)
    assert import_visits(shell, text, "--dev-key=0") == (0, {"rows": 1, "skipped": 0, "sent": 1, "unsuccessful": []})


def test_import_waits_for_the_rows_after_a_dropped_one(
    shell: Shell, client: BlockingClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    send = Payer.send

    async def replace_a_and_mine(*arguments, **options):
        monkeypatch.setattr(Payer, "send", send)
        txids = await send(*arguments, **options)
        client.pay(dev_key(0), dev_key(1), 1, fee=10_000, sequence=0)
        mine(client)
        return txids

    monkeypatch.setattr(Payer, "send", replace_a_and_mine)
    code, report = import_visits(shell, "name\na\nb\nc", "--dev-key=0", "--wait")
    assert (code, [(row["line"], row["status"]) for row in report["unsuccessful"]]) == (EXIT_FAILURE, [(2, "dropped")])


def test_import_has_one_timeout_for_all_dropped_rows(
    shell: Shell, client: BlockingClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    send = Payer.send

    async def send_and_drop(*arguments, **options):
        txids = await send(*arguments, **options)
        client.call("droptransaction", client.account_pending(dev_key(0))[0].txid)
        return txids

    wait = AsyncMock(wraps=imported._wait_until_mined)
    monkeypatch.setattr(imported, "_wait_until_mined", wait)
    monkeypatch.setattr(Payer, "send", send_and_drop)
    code, report = import_visits(shell, "name\na\nb\nc", "--dev-key=0", "--wait", "--timeout=1")
    assert (code, [row["status"] for row in report["unsuccessful"]]) == (EXIT_FAILURE, ["dropped"] * 3)
    assert wait.await_count == 1


def test_import_quotes_a_skipped_title_also_with_json(shell: Shell, client: BlockingClient) -> None:
    Path("visits.csv").write_text("Visits\nSpring\n\nname\na\nb")
    result = shell("app", "import", "land", "visit", "visits.csv", "--dev-key=0", "--json")
    assert result.json["sent"] == 2
    assert "'Visits', 'Spring'" in result.err


def test_import_prompts_once_with_the_total_fee(
    shell: Shell, client: BlockingClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    prompts: list[str] = []
    monkeypatch.setattr("pychain.cli.confirming.is_interactive", lambda: True)
    monkeypatch.setattr("click.confirm", lambda prompt, **_: prompts.append(prompt))
    Path("visits.csv").write_text("name\na\nb\nc")
    code, _, error = shell("app", "import", "land", "visit", "visits.csv", "--dev-key=0", "--fee=0.01")
    assert (code, len(prompts), "0.03" in error, client.call("getrawmempool")) == (1, 1, True, [])
    assert "--max-fee" in shell.fails(
        EXIT_FAILURE, "app", "import", "land", "visit", "visits.csv", "--dev-key=0", "--fee=1"
    )


@pytest.mark.wide
def test_import_signs_with_a_wallet_and_with_a_multisig_account(
    shell: Shell, client: BlockingClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PYCHAIN_PASSWORD", PASSWORD)
    shell("wallet", "create", "--kdf", "interactive")
    own, other = shell.ok("wallet", "address").out.strip(), client.address(dev_key(5))
    for label, threshold in (("either", "1"), ("both", "2")):
        assert shell("wallet", "shared", "create", label, "--of", threshold, own, other).code == 0
    assert import_visits(shell, "name\na\nb", "--fee=0.01")[0] == 1
    assert "other members" in import_visits(shell, "name\na\nb", "--account=both")[1]["error"]["message"]
    with background_miner(client):
        for options in ([], ["--account=either"], ["--account=either"]):
            assert import_visits(shell, "name\na\nb", "--wait", *options)[0] == 0
    assert client.app("land").rows("visits") == [("a", 2), ("b", 2)]


@pytest.mark.wide
def test_import_that_is_killed_and_run_again_sends_each_row_once(
    capsys: pytest.CaptureFixture[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    names = [f"name {number % 900}" for number in range(1000)]
    monkeypatch.chdir(tmp_path)
    Path("visits.csv").write_text("\n".join(["name", *names]))
    args = ["app", "import", "land", "visit", "visits.csv", "--dev-key=0", "--datadir=data"]
    # On this network an account may have only 64 pending transfers, so the import must wait for blocks.
    Path("spec.toml").write_text(dev_copy_text(packaged_spec("test")))
    daemon = Daemon(tmp_path / "data", network=str(tmp_path / "spec.toml"), apps=[str(FILES / "land.py")])
    with daemon.wait_ready(), BlockingClient.connect(datadir="data") as client:
        with subprocess.Popen([sys.executable, "-m", "pychain", *args]) as first:
            try:
                wait_until(lambda: client.call("getmempoolinfo")["size"] == 64)
                mine(client)
                wait_until(lambda: client.call("getmempoolinfo")["size"] == 64)
            finally:
                first.kill()
        with background_miner(client):
            result = Shell(capsys).ok(*args, "--wait", "--json").json
        assert result == {"rows": 1000, "skipped": 128, "sent": 872, "unsuccessful": []}
        receipts = client.call("listappreceipts", "land", None, 1000)
        assert ([each["arguments"]["name"] for each in receipts["receipts"]], receipts["next"]) == (names[::-1], None)
        assert dict(client.app("land").rows("visits")) == Counter(names)
