"""`pychain network link` and `name`, and the commands that accept a name in place of an address."""

import errno
import re
import stat
from collections.abc import Iterator
from pathlib import Path
from random import Random

import click
import pytest

from pychain.api.views.codes import qr_code
from pychain.chain.address import encode_address
from pychain.chain.spec import packaged_text, parse_spec
from pychain.cli import recipients
from pychain.cli.main import run
from pychain.cli.network.sheet import CERTIFICATE_ADVICE
from pychain.extras.closed.directory.files import read_manifest, read_network_key
from pychain.extras.closed.signing import MAX_BODY_WITH_LISTS, Change, sign_change
from pychain.system.layout import FAUCET_FILE
from pychain.wallet.derivation import account_key
from pychain.wallet.keys import dev_key
from pychain.wallet.keystore.faucet import encode_faucet_key
from pychain.wallet.mnemonic import mnemonic_of, seed_of
from tests.cli.run import Shell
from tests.daemon.process import Daemon

SPEC_TEXT = packaged_text("dev").replace('name = "dev"', 'name = "office"')
HRP = parse_spec(SPEC_TEXT).hrp
URL = ("--url", "https://node.test:8443")
APP = """
from pychain.apps import Address, Application, Table, Transaction, action, view

class Echo(Application):
    name = "echo"
    loans: Table[tuple[int, Address], tuple[tuple[Address | None, ...], str]]

    @action
    def lend(self, tx: Transaction, key: tuple[int, Address], value: tuple[tuple[Address | None, ...], str]) -> None:
        self.loans[key] = value

    @view
    def echo(self, who: Address, others: tuple[Address, ...], text: str) -> tuple[str, ...]:
        return (who, *others, text)

    @action
    def admit(self, tx: Transaction, voter: Address) -> None:
        pass
"""


def address(number: int) -> str:
    return encode_address(HRP, dev_key(number).public_key)


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Daemon]:
    directory = tmp_path_factory.mktemp("named")
    (directory / "office.toml").write_text(SPEC_TEXT)
    (directory / "echo.py").write_text(APP)
    assert (
        run(["network", "close", "--network", str(directory / "office.toml"), "--datadir", str(directory / "a")]) == 0
    )
    apps = [str(directory / "echo.py")]
    with Daemon(directory / "a", apps=apps, api_tls_port=0, api_allowed_hosts=["allowed.test"]).wait_ready() as daemon:
        yield daemon


@pytest.fixture
def shell(node: Daemon, capsys: pytest.CaptureFixture[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Shell:
    monkeypatch.chdir(tmp_path)
    return Shell(capsys, "--datadir", str(node.datadir))


def named_addresses(node: Daemon) -> dict[str, str]:
    return {each["name"]: each["address"] for each in node.rpc("listnames")}


def test_link_holds_the_key_of_the_named_account(shell: Shell, node: Daemon) -> None:
    result = shell("network", "link", "zoe", "ben", *URL, "--sheet", "cards.html", "--json")
    assert "not stored" in result.err
    sheet = Path("cards.html").read_text()
    stored = b"".join(path.read_bytes() for path in node.datadir.iterdir() if path.is_file())
    assert [each["name"] for each in result.json["links"]] == ["zoe", "ben"]
    for each in result.json["links"]:
        secret = each["link"].removeprefix("https://node.test:8443/#/key/")
        key = account_key(seed_of(mnemonic_of(bytes.fromhex(secret))), 0)
        assert (len(secret), secret.encode() in stored) == (32, False)
        assert encode_address(HRP, key.public_key) == each["address"] == named_addresses(node)[each["name"]]
        assert f'<a href="{each["link"]}"' in sheet
        assert mnemonic_of(bytes.fromhex(secret)) in re.sub("<[^>]*>", "", sheet)
        assert qr_code(each["link"]).decode() in sheet
    assert not re.search(r"src=|<link|url\(|<script", sheet)
    assert CERTIFICATE_ADVICE not in sheet
    assert stat.S_IMODE(Path("cards.html").stat().st_mode) == 0o600
    assert shell.ok("network", "show", "--json").json["accounts"] == node.rpc("listnames")
    assert [*named_addresses(node)] == sorted(named_addresses(node))


def test_sheet_explains_the_browser_warning_for_a_self_signed_certificate(shell: Shell, node: Daemon) -> None:
    assert node.ready is not None
    assert shell("network", "link", "tls", "--url", node.ready["api_tls"], "--sheet", "cards.html").code == 0
    assert CERTIFICATE_ADVICE in Path("cards.html").read_text()


def test_revoke_fails_if_all_names_are_revoked_already(shell: Shell, node: Daemon) -> None:
    shell("network", "link", "kim", "kim2", *URL)
    assert shell("network", "revoke", "kim").code == 0
    serial = read_manifest(node.datadir).serial

    # The second card is lost too, and the organiser types the name of the first.
    assert "revoked already (did you mean 'kim2'?)" in shell.fails(1, "network", "revoke", "kim")
    assert read_manifest(node.datadir).serial == serial
    assert "'Kim' is revoked" in shell.fails(2, "faucet", "Kim", "1")

    assert shell("network", "revoke", "kim", "kim2").code == 0
    assert "kim2" not in named_addresses(node)


@pytest.mark.parametrize("has_faucet_key", [False, True])
def test_faucet_refuses_a_revoked_card_by_its_address(shell: Shell, node: Daemon, has_faucet_key: bool) -> None:
    name = f"lost{has_faucet_key:d}"
    card = shell("network", "link", name, *URL, "--json").json["links"][0]["address"]
    assert shell("network", "revoke", name).code == 0

    try:
        if has_faucet_key:
            (node.datadir / FAUCET_FILE).write_bytes(encode_faucet_key(dev_key(3)))
        assert f"{name} (revoked)" in shell.fails(2, "faucet", card.upper(), "1", "--yes")
        assert node.rpc("getaccounthistory", card, 10, None, True) == []

        # The card was found, and the administrator has given its key a new name.
        assert shell("network", "name", f"found{has_faucet_key:d}", card).code == 0
        assert shell("faucet", card, "1").code == 0
    finally:
        (node.datadir / FAUCET_FILE).unlink(missing_ok=True)
        node.rpc("generatetoaddress", 1, address(0))


def test_revoke_needs_all_names_of_a_key(shell: Shell, node: Daemon) -> None:
    change = Change(accounts=dict.fromkeys(("twin1", "twin2"), account_key(bytes(64), 0).public_key))
    signed = sign_change(read_network_key(node.datadir), read_manifest(node.datadir), 0, change)
    node.rpc("submitmanifest", signed.message.body.hex(), signed.message.signature.hex())

    assert "'twin2'" in shell.fails(1, "network", "revoke", "twin1")
    assert shell("network", "revoke", "twin1", "twin2").code == 0


def test_refused_link_or_name_changes_nothing(shell: Shell, node: Daemon) -> None:
    shell.ok("network", "name", "taken", address(1))
    shell.ok("network", "name", "gone", address(2))
    assert shell("network", "revoke", "gone").code == 0
    Path("old.html").write_text("old")
    before, url = named_addresses(node), " ".join(URL)
    assert "gone" not in before
    for code, args in (
        (2, f"link admin {url}"),
        (2, f"link Anna {url}"),
        (2, f"link new new {url}"),
        (2, "link new --url http://192.0.2.1:1"),
        (2, "link new --url node.test"),
        (2, "link new --url https://node.test/#/apps"),
        (2, f"name admin {address(3)}"),
        (2, "name new nonsense"),
        (2, f"link {url}"),
        (2, f"link new --from old.html {url}"),
        (2, f"link new --roster new.csv {url}"),
        (2, f"link --from old.html --roster new.html --sheet ./new.html {url}"),
        (1, f"link --from old.html --roster new.html --sheet old.html {url}"),
        (1, f"link --from old.html --roster old.html --sheet new.html {url}"),
        (1, "link new"),
        (1, f"link new taken {url} --sheet new.html"),
        (1, f"link new gone {url}"),
        (1, f"link new {url} --sheet old.html"),
        (1, f"link new {url} --sheet missing/new.html"),
        (1, f"link {' '.join(f'n{number}' for number in range(1000))} {url}"),
        (1, f"name new {address(1)}"),
        (1, f"name taken {address(3)}"),
    ):
        shell.fails(code, "network", *args.split())
    assert named_addresses(node) == before
    assert {path.name: path.read_text() for path in Path.cwd().glob("*.html")} == {"old.html": "old"}


def test_commands_accept_and_show_a_name(shell: Shell, node: Daemon, monkeypatch: pytest.MonkeyPatch) -> None:
    """A name is resolved only for parameters of type Address, and a local contact overrides the network's name."""
    shell.ok("network", "name", "dora", address(4))
    shell.ok("network", "name", "eve", address(5))
    shell.ok("wallet", "contacts", "add", "eve", address(6))
    args = ("app", "view", "echo", "echo", "who=dora", 'others=["eve", "Dora"]', "text=dora")
    assert shell.ok(*args).json == [address(4), address(6), address(4), "dora"]
    Path("voters.csv").write_text("voter\ndora\n")
    assert shell("app", "import", "echo", "admit", "voters.csv", "--dev-key", "0", "--json").json["sent"] == 1
    (receipt,) = shell.ok("app", "receipts", "echo", "--status", "pending", "--json").json
    assert receipt["arguments"] == {"voter": address(4)}
    txid = shell.ok("faucet", "dora", "1", "--json").json["txid"]
    assert "dora" not in shell.ok("chain", "tx", txid).out
    # Names are shown only on a terminal.
    monkeypatch.setattr(recipients, "screen_width", lambda: 200)
    assert f"{address(4)} (dora)" in shell.ok("chain", "tx", txid).out


def test_class_list_gives_cards_only_to_new_people(shell: Shell, node: Daemon) -> None:
    link = ("network", "link", *URL, "--json", "--from")
    Path("class.csv").write_text('name,account\n"Müller, Jörg",\n<b>Lee</b>,b-lee-b\n', "utf-8")
    first = shell(*link, "class.csv", "--sheet", "1.html", "--roster", "roster.csv").json
    assert ([each["name"] for each in first["links"]], first["skipped"]) == (["muller-jorg", "b-lee-b"], [])
    assert all(name in Path("1.html").read_text("utf-8") for name in ("Müller, Jörg", "&lt;b&gt;Lee"))
    assert Path("roster.csv").read_bytes().decode("utf-8-sig").splitlines()[1] == '"Müller, Jörg",muller-jorg'

    assert shell("network", "revoke", "b-lee-b").code == 0
    again = shell(*link, "class.csv", "--sheet", "1.html", "--roster", "roster.csv")
    assert (again.code, again.json) == (0, {"links": [], "skipped": ["muller-jorg", "b-lee-b"]})
    assert "'b-lee-b' is revoked" in again.err
    assert "If an existing account belongs to somebody else" in again.err

    Path("roster.csv").write_bytes(Path("roster.csv").read_bytes().replace(b"b-lee-b", b"lee2"))
    replaced = shell(*link, "roster.csv", "--sheet", "2.html").json
    assert ([each["name"] for each in replaced["links"]], replaced["skipped"]) == (["lee2"], ["muller-jorg"])

    Path("wrong.csv").write_text("name\nNew Person\n王伟\n", "utf-8")
    refused = shell(*link, "wrong.csv", "--sheet", "3.html")
    assert (refused.code, "line 3" in refused.err, "column 'account'" in refused.err) == (2, True, True)
    assert ("new-person" in named_addresses(node), Path("3.html").exists()) == (False, False)


def test_names_stay_free_if_the_links_cannot_be_printed(
    shell: Shell, node: Daemon, monkeypatch: pytest.MonkeyPatch
) -> None:
    def echo_to_closed_pipe(message: object, *, err: bool = False) -> None:
        if not err:
            raise OSError(errno.EPIPE, "Broken pipe")

    monkeypatch.setattr(click, "echo", echo_to_closed_pipe)
    assert "no account was made" in shell.fails(1, "network", "link", "piped", *URL, "--sheet", "cards.html")
    assert ("piped" in named_addresses(node), Path("cards.html").exists()) == (False, False)


@pytest.mark.parametrize(
    ("name", "host", "is_refused", "advises_name"),
    [("h1", "Allowed.test", False, False), ("h2", "other.test", True, False), ("h3", "192.0.2.1", True, True)],
)
def test_link_warns_about_a_host_that_will_not_work(
    shell: Shell, name: str, host: str, is_refused: bool, advises_name: bool
) -> None:
    result = shell("network", "link", name, "--url", f"https://{host}:8443")
    assert (result.code, "api_allowed_hosts" in result.err, "host name" in result.err) == (0, is_refused, advises_name)
    assert ("cannot be made again" in result.err) == advises_name


def test_revoked_account_keeps_its_name_in_tables_and_imports(shell: Shell, node: Daemon) -> None:
    longest = "r" * 32
    shell.ok("network", "name", longest, address(7))
    shell.ok("network", "name", "stays", address(8))
    assert shell("network", "revoke", longest).code == 0
    shown = shell.ok("network", "show", "--json").json
    assert {"name": longest, "address": address(7)} in shown["revoked_accounts"]
    assert f"{longest} (revoked) {address(7)}" in shell.ok("network", "show").out

    importing = ("app", "import", "echo", "lend", "loans.csv", "--dev-key", "0")
    value = f'"[[""stays"",null,""{address(9)}""],""{address(8)}""]"'
    Path("loans.csv").write_text(f'key,value\n"[1,""{longest}""]",{value}\n')
    assert shell(*importing).code == 2
    Path("loans.csv").write_text(f'key,value\n"[1,""{longest} (revoked)""]",{value}\n')
    assert shell(*importing).code == 0
    node.rpc("generatetoaddress", 1, address(0))

    table = ("app", "table", "echo", "loans")
    assert shell.ok(*table, "--json").json[0]["key"] == [1, address(7)]
    named = {"key": [1, f"{longest} (revoked)"], "value": [["stays", None, address(9)], address(8)]}
    assert shell.ok(*table, "--json", "--names").json == [named]
    shell.ok(*table, "--names", "--csv", "named.csv")
    assert Path("named.csv").read_text("utf-8-sig").splitlines()[1] == f"1,{longest} (revoked),{value}"
    shell.fails(2, "faucet", f"{longest} (revoked)", "1")

    assert longest in shell("network", "name", "back", address(7)).err
    assert shell.ok(*table, "--json", "--names").json[0]["key"] == [1, "back"]


def test_change_warns_about_other_members_only_once_somebody_is_invited(
    capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    datadir = tmp_path / "admin"
    shell = Shell(capsys, "--datadir", str(datadir))
    (tmp_path / "office.toml").write_text(SPEC_TEXT)
    (tmp_path / "echo.py").write_text(APP)
    shell.ok("network", "close", "--network", str(tmp_path / "office.toml"))
    with Daemon(datadir).wait_ready():
        for number, name in enumerate(("anna", "ben")):
            shell.ok("network", "name", name, address(number))
        for command in (("app", "publish", str(tmp_path / "echo.py"), "--no-check"), ("network", "revoke", "anna")):
            result = shell(*command)
            assert (result.code, "member" in result.out + result.err) == (0, False)
        assert shell("network", "invite", "carl", "--host", "192.0.2.1").code == 0
        assert "0 members" in shell("network", "revoke", "ben").err


@pytest.mark.wide
def test_command_that_needs_the_room_of_revoked_accounts_prints_them(
    capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    datadir = tmp_path / "admin"
    shell = Shell(capsys, "--datadir", str(datadir))
    shell.ok("network", "create", "office")
    with Daemon(datadir).wait_ready() as full:

        def submit(change: Change) -> int:
            message = sign_change(read_network_key(datadir), read_manifest(datadir), 0, change).message
            full.rpc("submitmanifest", message.body.hex(), message.signature.hex())
            return len(message.body)

        gone = {f"gone{number}": dev_key(number).public_key for number in range(3)}
        submit(Change(accounts=gone))
        submit(Change(revoked=list(gone)))
        content = Random(1).randbytes(MAX_BODY_WITH_LISTS - 10_000)
        room = MAX_BODY_WITH_LISTS - submit(Change(apps={"large": ((1, content),)}))
        submit(Change(spec_text=read_manifest(datadir).spec_text + "#" * room))
        before = shell.ok("network", "show", "--json").json["revoked_accounts"]
        result = shell("network", "link", "new", *URL)
    assert (result.code, len(before), read_manifest(datadir).revoked_accounts) == (0, 3, {})
    assert all(f"{each['name']}  {each['address']}" in result.err for each in before)


def test_advice_to_use_a_host_name_keeps_the_path_of_a_proxy(shell: Shell) -> None:
    result = shell("network", "link", "proxied", "--url", "https://192.0.2.1:8443/class")
    assert "--url https://HOST:8443/class" in result.err


@pytest.fixture
def school(capsys: pytest.CaptureFixture[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Shell]:
    """A shell on a closed network of its own, whose node runs `echo`."""
    monkeypatch.chdir(tmp_path)
    Path("office.toml").write_text(SPEC_TEXT)
    Path("echo.py").write_text(APP)
    shell = Shell(capsys, "--datadir", "school")
    shell.ok("network", "close", "--network", "./office.toml")
    with Daemon(tmp_path / "school", apps=[str(tmp_path / "echo.py")]).wait_ready():
        yield shell


def lend(shell: Shell, number: int, borrower: str) -> None:
    shell.ok("app", "call", "echo", "lend", f'key=[{number},"{borrower}"]', 'value=[[],""]', "--dev-key", "0")


def export_keys(shell: Shell) -> list[str]:
    shell.ok("app", "table", "echo", "loans", "--names", "--csv", "loans.csv")
    return [",".join(line.split(",")[:2]) for line in Path("loans.csv").read_text("utf-8-sig").splitlines()[1:]]


def test_export_gives_a_name_of_the_network_to_its_participant_and_not_to_an_own_account(school: Shell) -> None:
    teacher = school("wallet", "create", "--json").json["address"]
    school.ok("network", "name", "main", address(1))
    lend(school, 1, address(1))
    lend(school, 2, teacher)
    school.ok("mine")

    assert export_keys(school) == ["1,main", "2,default/main"]

    # Elsewhere `main` means the teacher, so the file must not give the participant's row to the teacher.
    Path("voters.csv").write_text("voter\ndefault/main\nmain\n")
    assert address(1) in school.fails(2, "app", "import", "echo", "admit", "voters.csv", "--dev-key", "0")


def test_rows_with_names_are_ordered_by_name_within_the_other_parts_of_the_key(school: Shell) -> None:
    for number, name in enumerate(["dora", "anna", "carl", "ben"], 1):
        school.ok("network", "name", name, address(number))
        lend(school, 10, name)
    lend(school, 10, address(5))
    lend(school, 9, "dora")
    school.ok("mine")

    assert export_keys(school) == ["9,dora", "10,anna", "10,ben", "10,carl", "10,dora", f"10,{address(5)}"]


def test_export_warns_of_calls_that_are_not_mined(school: Shell) -> None:
    lend(school, 1, address(1))
    lend(school, 2, address(1))

    result = school("app", "table", "echo", "loans", "--csv", "loans.csv")
    assert (result.code, "2 calls" in result.err) == (0, True)

    school.ok("mine")
    assert len(export_keys(school)) == 2
