"""An application that release 0.20 has run, and whose mined calls fail under a later guard."""

import re
import shlex
import shutil
import site
import venv
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from pychain.extras.apps.history import explain_upgrade
from tests.cli.run import Shell
from tests.cli.test_app_publish import app_status, item_keys, mine
from tests.daemon.process import Daemon, DaemonProcess, daemon_command
from tests.support.applications import FIRST, SECOND, write_office_spec, write_registry
from tests.support.releases import extract_release

pytestmark = pytest.mark.wide

GUARDED, CORRECTED = "uuid.uuid7()", "tx.txid"
ROWS = ["first", "second"]


def add_logging(source: str) -> str:
    """Returns a version whose action `claim` logs a UUID, which reaches no table."""
    changed, count = re.subn(r"def claim\(.*\n", rf"\g<0>        print({GUARDED})\n", source)
    assert count == 1
    return f"import uuid\n{changed}"


VERSIONS = {1: add_logging(FIRST), 3: add_logging(SECOND)}


def make_python(release: str, tmp_path_factory: pytest.TempPathFactory) -> str:
    """Returns a Python that imports a release. It is an environment, because applications ignore PYTHONPATH."""
    folder = tmp_path_factory.mktemp("python")
    venv.create(folder, symlinks=True)
    paths = [str(extract_release(release, tmp_path_factory)), *site.getsitepackages()]
    (next(folder.glob("lib/*/site-packages")) / "release.pth").write_text("\n".join(paths))
    return str(folder / "bin" / "python")


class Office:
    """A closed network in the working directory. Both members have run the application's versions on release 0.20."""

    def __init__(self, shell: Shell, stack: ExitStack, factory: pytest.TempPathFactory, *, is_published: bool) -> None:
        self._stack, self._factory = stack, factory
        self._shell = shell
        self.is_published = is_published
        self.nodes: list[Any] = []
        shell.ok("network", "close", "--network", str(write_office_spec(Path.cwd())), "--datadir", "admin")
        with Daemon(Path("admin").absolute()).wait_ready() as admin:
            invitation = shell.ok("network", "invite", "anna", "--host", "127.0.0.1", "--datadir", "admin").out.strip()
            shell.ok("network", "join", invitation, "--datadir", "anna")
            assert admin.stop() == 0
        write_registry(Path("versions"), VERSIONS)
        self.restart("0.20")
        if is_published:
            for height in VERSIONS:
                self.run(f"app publish versions/registry@{height}.py --height {height} --no-check")
        mine(self.nodes[0], {"item": "first"}, blocks=2)
        mine(self.nodes[0], {"name": "second"})
        self.wait_for_rows(ROWS)

    def stop(self) -> None:
        while self.nodes:
            assert self.nodes.pop().stop() == 0

    def restart(self, release: str | None = None) -> None:
        """Start both nodes with the code of a release, or with today's."""
        self.stop()
        flags: dict[str, Any] = {"published_apps": True} if self.is_published else {"apps": ["versions"]}
        for member in ("admin", "anna"):
            datadir, connect = Path(member).absolute(), [node.p2p for node in self.nodes]
            if release is None:
                node: DaemonProcess = Daemon(datadir, connect=connect, **flags)
            else:
                _, *arguments = daemon_command(datadir, connect=connect, **flags)
                node = DaemonProcess(datadir, [make_python(release, self._factory), *arguments])
            self.nodes.append(self._stack.enter_context(node).wait_ready())

    def wait_for_rows(self, rows: list[str]) -> None:
        """Wait until both nodes have executed the whole chain with the same versions, and have these rows."""

        def read_state(node: Any) -> list[Any]:
            status = app_status(node)
            return [status["height"], item_keys(node), status["versions"], status["digest"]]

        admin, anna = self.nodes
        admin.wait_until(lambda: read_state(admin)[:2] == [3, rows] and read_state(admin) == read_state(anna))

    def read_warnings(self, node: DaemonProcess) -> list[str]:
        return [
            each["text"] for each in node.rpc("getblockchaininfo")["coded_warnings"] if each["code"] == "app-history"
        ]

    def follow(self, advice: str) -> None:
        """Run the commands of a warning as the administrator, and correct the lines that they show."""
        receipts, *others = re.findall(r"`pychain (app .*?)`", advice)
        shown = self.run(receipts)
        if self.is_published:
            export, publish = others
            self.run(export.replace("DIR", "exported"))
        folder = Path("exported" if self.is_published else "versions")
        for name, number in set(re.findall(r"reason +(\S+\.py):(\d+): ", shown)):
            lines = (folder / name).read_text().splitlines(keepends=True)
            lines[int(number) - 1] = lines[int(number) - 1].replace(GUARDED, CORRECTED)
            (folder / name).write_text("".join(lines))
        if self.is_published:
            for height in VERSIONS:
                self.run(publish.replace("DIR", "exported").replace("HEIGHT", str(height)))
        else:
            self.restart()

    def run(self, command: str) -> str:
        """Run a command of the administrator, which must succeed. Returns its output."""
        result = self._shell(*shlex.split(command.removesuffix(" --datadir admin")), "--datadir", "admin")
        assert result.code == 0, result.err
        return result.out


@pytest.fixture(params=["published", "from --app"])
def office(
    request: pytest.FixtureRequest,
    capsys: pytest.CaptureFixture[str],
    tmp_path_factory: pytest.TempPathFactory,
    monkeypatch: pytest.MonkeyPatch,
) -> Iterator[Office]:
    monkeypatch.chdir(tmp_path_factory.mktemp("office"))
    with ExitStack() as stack:
        yield Office(Shell(capsys), stack, tmp_path_factory, is_published=request.param == "published")


@pytest.mark.parametrize("past", ["0.20", "0.21 with the old tables", "0.21 after one rebuild"])
def test_nodes_agree_at_their_first_start_and_the_advice_brings_the_rows_back(office: Office, past: str) -> None:
    has_anna_rebuilt = past == "0.21 after one rebuild"
    office.stop()
    if has_anna_rebuilt:
        shutil.rmtree("anna/apps")
    if past != "0.20":
        office.restart("0.21")
        assert [item_keys(node) for node in office.nodes] == [ROWS, [] if has_anna_rebuilt else ROWS]

    office.restart()

    office.wait_for_rows([])
    admin, anna = office.nodes
    (advice,) = office.read_warnings(admin)
    assert office.read_warnings(anna) == ([] if has_anna_rebuilt else [advice])
    admin.wait_until(lambda: advice in admin.log)

    office.follow(office.run("status"))

    office.wait_for_rows(ROWS)


def test_rows_that_both_nodes_have_lost_on_release_0_21_return_by_the_same_steps(office: Office) -> None:
    office.stop()
    for member in ("admin", "anna"):
        shutil.rmtree(f"{member}/apps")
    office.restart("0.21")
    office.wait_for_rows([])
    office.restart()
    office.wait_for_rows([])

    # No node has the old digest any more, so only the manual gives the steps.
    office.follow(explain_upgrade("registry", is_published=office.is_published))

    office.wait_for_rows(ROWS)
    for previous in Path().glob("*/previous-apps/registry"):
        shutil.rmtree(previous)
    office.restart()
    office.wait_for_rows(ROWS)
    assert [office.read_warnings(node) for node in office.nodes] == [[], []]


def test_upgrade_is_blamed_although_a_later_version_arrives_with_it(office: Office) -> None:
    later = {9: VERSIONS[3].replace(GUARDED, CORRECTED)}
    write_registry(Path("later"), later)
    shutil.copy("later/registry@9.py", "versions")
    if office.is_published:  # Anna's node learns of the version only after her upgrade
        assert office.nodes.pop().stop() == 0
        office.run("app publish later/registry@9.py --height 9 --no-check")

    office.restart()

    office.wait_for_rows([])
    (advice,) = office.read_warnings(office.nodes[0])
    assert "--status failed" in advice
    assert app_status(office.nodes[0])["previous"] is None


def test_versions_that_are_corrected_before_the_upgrade_keep_their_rows(office: Office) -> None:
    for height, source in VERSIONS.items():
        file = Path(f"versions/registry@{height}.py")
        file.write_text(source.replace(GUARDED, CORRECTED))
        if office.is_published:
            office.run(f"app publish {file} --height {height} --rewrite --no-check")
    office.wait_for_rows(ROWS)

    office.restart()

    office.wait_for_rows(ROWS)
    assert [office.read_warnings(node) for node in office.nodes] == [[], []]
