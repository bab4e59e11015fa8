"""`git add -A` stages no secret and no chain, and all of the user's own files. Backups stay out of work trees."""

import os
import shutil
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from pychain.daemon.datadir import DataDirectory
from tests.cli.run import EXIT_FAILURE, Shell
from tests.daemon.threaded import threaded_node
from tests.support.applications import BALLOT
from tests.support.users import require_other_users
from tests.support.waiting import wait_until

pytestmark = pytest.mark.needs("git")

OWN_RULES = "*.bak"
OTHER_USER = 4321
OFFICE = ("--datadir", "../office")


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")
    monkeypatch.setenv("PYCHAIN_PASSWORD", "secret")
    git("init", "-q")


@pytest.fixture
def shell(capsys: pytest.CaptureFixture[str]) -> Shell:
    return Shell(capsys)


def git(*words: str) -> str:
    return subprocess.check_output(["git", "-c", "user.name=A", "-c", "user.email=a@example.org", *words], text=True)


def stage_all() -> set[str]:
    git("add", "-A")
    return set(git("ls-files", "-z").split("\0")[:-1])


def staged_secrets() -> list[str]:
    return [name for name in stage_all() if any(part in name for part in (".key", ".cookie", "wallets/default.json"))]


def create_network(shell: Shell, datadir: str) -> None:
    assert shell("network", "create", "office", "--datadir", datadir).code == 0


def test_keys_of_a_network_and_their_replaced_copies_are_ignored(shell: Shell) -> None:
    create_network(shell, "office")
    assert shell("network", "close", "--new-key", "--datadir", "office").code == 0
    assert Path("office/network.key.replaced").exists()
    assert staged_secrets() == []


def test_wallet_is_ignored_where_no_node_has_run(shell: Shell) -> None:
    assert shell("wallet", "create", "--network", "dev", "--datadir", "cold").code == 0
    assert staged_secrets() == []


def test_start_covers_a_directory_of_an_older_release_and_hides_no_file_of_the_user() -> None:
    own = {"pychain.toml", "site.key", "site/node.key", "wallets/notes.md", "spec.toml.md", "contacts.json.example"}
    for name in (*own, "node.key", "api.key", "node.key.part", "wallets/default.json", "contacts.lock"):
        Path(name).parent.mkdir(exist_ok=True)
        Path(name).touch()

    with closing(DataDirectory(Path())) as directory:
        directory.write_cookie("secret")
        directory.write_reader("secret")
        assert stage_all() == {*own, ".gitignore"}


def test_invitations_are_ignored(shell: Shell) -> None:
    create_network(shell, "../office")
    for name in ("anna", "ben"):
        shell.ok("network", "invite", name, "--output-dir", "out", "--host", "127.0.0.1:9", "--datadir", "../office")
    Path("out/notes.txt").touch()
    assert stage_all() == {"out/.gitignore", "out/notes.txt"}


@pytest.mark.parametrize("rules", [b"*.bak", b"# Z\xfcrich\r\n\r\n*.bak\r\n"])
def test_users_own_gitignore_keeps_its_bytes_and_protects_a_moved_directory(shell: Shell, rules: bytes) -> None:
    own = Path("../office/.gitignore")
    own.parent.mkdir()
    own.write_bytes(rules)
    own.chmod(0o640)
    create_network(shell, "../office")
    extended = own.read_bytes()
    DataDirectory(own.parent).close()

    assert extended.startswith(rules)
    assert (own.read_bytes(), own.stat().st_mode & 0o777) == (extended, 0o640)
    own.parent.rename("moved")
    Path("moved/notes.bak").touch()
    assert staged_secrets() == []
    assert "moved/notes.bak" not in stage_all()


def test_gitignore_is_not_written_through_a_link(shell: Shell) -> None:
    Path("rules").write_text(OWN_RULES)
    Path(".gitignore").symlink_to("rules")
    create_network(shell, ".")
    assert Path("rules").read_text() == OWN_RULES


def test_new_gitignore_is_readable_by_others(shell: Shell) -> None:
    create_network(shell, ".")
    assert Path(".gitignore").stat().st_mode & 0o777 == 0o644


@pytest.mark.parametrize("has_own_rules", [False, True])
def test_restored_secrets_are_ignored(shell: Shell, has_own_rules: bool) -> None:
    create_network(shell, "../office")
    if has_own_rules:
        Path("../office/.gitignore").write_text(OWN_RULES)
    assert shell("backup", "../office.tar", "--datadir", "../office").code == 0

    assert shell("restore", "../office.tar", "--datadir", "office").code == 0

    assert Path("office/network.key").exists()
    assert Path("office/.gitignore").read_text().startswith(OWN_RULES) is has_own_rules
    assert staged_secrets() == []


@pytest.mark.parametrize("has_own_rules", [False, True])
@pytest.mark.parametrize("folder", [".", "out"])
def test_restored_invitations_are_ignored(shell: Shell, folder: str, has_own_rules: bool) -> None:
    output = Path("data", folder)
    for name in ("data", "new"):
        Path(name).mkdir()  # so that they are the user's own
    create_network(shell, "data")
    output.mkdir(exist_ok=True)
    (output / "notes.txt").write_text("pychain: invite amy")
    if has_own_rules:
        (output / ".gitignore").write_text(OWN_RULES)
    shell.ok("network", "invite", "amy", "--output-dir", str(output), "--host", "127.0.0.1:9", "--datadir", "data")
    assert shell("backup", "../data.tar", "--datadir", "data").code == 0

    assert shell("restore", "../data.tar", "--datadir", "new").code == 0

    assert Path("new", folder, "amy.txt").exists()
    staged = {Path(name) for name in stage_all() if name.endswith(".txt")}
    assert staged == {output / "notes.txt", Path("new", folder, "notes.txt")}


def test_restore_accepts_a_directory_with_only_the_generated_gitignore(shell: Shell) -> None:
    create_network(shell, "../office")
    assert shell("backup", "../office.tar", "--datadir", "../office").code == 0
    for name in ("generated", "edited"):
        Path(name).mkdir()
        shutil.copy("../office/.gitignore", name)
    with Path("edited/.gitignore").open("a") as file:
        file.write(OWN_RULES)

    assert shell("restore", "../office.tar", "--datadir", "generated").code == 0
    assert ".gitignore" in shell.fails(EXIT_FAILURE, "restore", "../office.tar", "--datadir", "edited")


@pytest.mark.wide
@pytest.mark.parametrize("is_new", [True, False])
def test_running_devnet_is_neither_staged_nor_cleaned(shell: Shell, is_new: bool) -> None:
    if not is_new:
        Path("net").mkdir()
    Path("../nodes.toml").write_text('blocknotify = "true --token=SECRET"')
    options = ("--network", "dev", "--config", "../nodes.toml", "--no-mine", "--detach", "--dir", "net")
    assert shell("devnet", "up", "-n", "1", *options).code == 0
    try:
        assert unignored() <= {"net/.gitignore"}
        for _ in range(2):
            git("clean", "-qfd")
        assert Path("net/node0/.cookie").exists()
        assert shell("devnet", "status", "--dir", "net").code == 0
    finally:
        shell("devnet", "down", "--dir", "net")


def commit_all() -> None:
    git("add", "-A")
    git("commit", "-q", "--allow-empty", "-m", "work")


def unignored() -> set[str]:
    """Returns the new files that `git add -A` would stage, also in another user's repository."""
    command = ["git", "--git-dir", ".git", "ls-files", "-z", "--others", "--exclude-standard"]
    return set(os.fsdecode(subprocess.check_output(command)).split("\0")[:-1])


def enter_checkout(kind: str) -> None:
    """Change into a work tree whose `.git` is a directory, or else a file that refers to one."""
    commit_all()
    if kind == "worktree":
        git("worktree", "add", "-q", "../linked")
        os.chdir("../linked")
    elif kind == "submodule":
        git("clone", "-q", ".", "../library")
        git("-c", "protocol.file.allow=always", "submodule", "add", "-q", os.path.abspath("../library"), "library")
        os.chdir("library")
    elif kind == "without info":
        shutil.rmtree(".git/info", ignore_errors=True)


@pytest.mark.parametrize("kind", ["clone", "worktree", "submodule", "without info"])
@pytest.mark.parametrize("command", ["stash", "clean", "switch"])
def test_secrets_stay_ignored_when_git_removes_the_gitignore(shell: Shell, kind: str, command: str) -> None:
    enter_checkout(kind)
    create_network(shell, "da[t]a ")
    shell.ok("network", "invite", "anna", "--output-dir", "out", "--host", "127.0.0.1:9", "--datadir", "da[t]a ")

    if command == "stash":
        git("stash", "-q", "-u")
    elif command == "clean":
        git("clean", "-qfd")
    else:
        git("switch", "-qc", "other")
        commit_all()
        git("switch", "-q", "--detach", "HEAD~")

    assert Path("da[t]a /network.key").exists()
    assert not Path("out/.gitignore").exists()
    assert unignored() == set()


def test_tracked_gitignore_is_not_changed(shell: Shell) -> None:
    Path(".gitignore").write_text(OWN_RULES)
    commit_all()

    create_network(shell, ".")
    shell.ok("network", "invite", "anna", "--output-dir", ".", "--host", "127.0.0.1:9", "--datadir", ".")

    assert Path(".gitignore").read_text() == OWN_RULES
    assert staged_secrets() == []
    assert "anna.txt" not in stage_all()


def test_secrets_beside_a_tracked_gitignore_stay_ignored_after_a_move(shell: Shell) -> None:
    Path("data").mkdir()
    Path("data/.gitignore").write_text(OWN_RULES)
    commit_all()
    create_network(shell, "data")
    assert shell("wallet", "create", "--datadir", "data").code == 0
    shell.ok("network", "invite", "anna", "--output-dir", "data", "--host", "127.0.0.1:9", "--datadir", "data")

    git("mv", "data", "moved")

    assert Path("moved/.gitignore").read_text() == OWN_RULES
    assert staged_secrets() == []
    assert "moved/anna.txt" not in stage_all()


def test_top_directory_with_a_tracked_gitignore_hides_no_file_in_other_folders(shell: Shell) -> None:
    Path(".gitignore").write_text(OWN_RULES)
    commit_all()
    create_network(shell, ".")
    Path("site/wallets").mkdir(parents=True)
    Path("site/wallets/list.json").touch()

    assert "site/wallets/list.json" in stage_all()


@pytest.mark.parametrize("own_rules", ["", "/notes.txt\n"])
def test_committed_gitignore_is_extended_only_if_all_its_lines_are_pychains(shell: Shell, own_rules: str) -> None:
    create_network(shell, "../office")
    options = ("--output-dir", "out", "--host", "127.0.0.1:9", *OFFICE)
    shell.ok("network", "invite", "anna", *options)
    with Path("out/.gitignore").open("a") as file:
        file.write(own_rules)
    commit_all()

    shell.ok("network", "invite", "ben", *options)
    git("mv", "out", "moved")

    assert stage_all() == {"moved/.gitignore"}
    assert ("/ben.txt" in Path("moved/.gitignore").read_text()) == (not own_rules)


def test_untracked_gitignore_is_extended_without_running_the_repositorys_commands(shell: Shell) -> None:
    commit_all()
    Path(".gitignore").write_text(OWN_RULES)
    git("config", "core.fsmonitor", "touch executed; false")

    create_network(shell, ".")

    assert "/network.key" in Path(".gitignore").read_text()
    assert not Path("executed").exists()


def start_node(datadir: str) -> None:
    with threaded_node(Path(datadir).resolve()):
        pass


@pytest.mark.parametrize("is_new", [True, False])
def test_git_neither_stages_nor_cleans_a_chain(shell: Shell, is_new: bool) -> None:
    own = set() if is_new else {"office/state/notes.json", "office/apps/shop/shop@0.py", "office/shared/prices.json"}
    for name in own:
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).touch()
    create_network(shell, "office")
    assert shell("wallet", "create", "--datadir", "office").code == 0
    start_node("office")
    files = {path for path in Path("office").rglob("*") if path.is_file() and path.name != ".gitignore"}

    assert unignored() == (set() if is_new else {*own, "office/.gitignore"})
    for _ in range(2):  # the first one can remove the `.gitignore`
        git("clean", "-qfd")
    assert {str(path) for path in files if not path.exists()} == own


def test_directory_that_pychain_has_created_is_ignored_as_a_whole_but_not_its_successor(shell: Shell) -> None:
    assert shell("wallet", "create", "--network", "dev", "--datadir", "data").code == 0
    Path("data/notes.txt").touch()
    git("clean", "-qfd")
    assert (unignored(), Path("data/notes.txt").exists()) == (set(), True)

    shutil.rmtree("data")
    Path("data").mkdir()
    Path("data/notes.txt").touch()
    assert unignored() == {"data/notes.txt"}


def read_exclude() -> bytes:
    file = Path(git("rev-parse", "--git-path", "info/exclude").strip())
    return file.read_bytes() if file.exists() else b""


def test_directory_that_ignores_itself_leaves_no_line_in_the_repository(shell: Shell) -> None:
    before = read_exclude()

    create_network(shell, "data")
    assert shell("wallet", "create", "--datadir", "data").code == 0
    for output in ("data", "data/out"):
        options = ("--output-dir", output, "--host", "127.0.0.1:9", "--datadir", "data")
        shell.ok("network", "invite", Path(output).name, *options)
    shell.ok("backup", "../data.tar", "--datadir", "data")
    shell.ok("restore", "../data.tar", "--datadir", "restored")

    assert (read_exclude(), unignored()) == (before, set())


@pytest.mark.wide
def test_deleted_devnet_with_an_application_hides_no_later_file_of_the_user(shell: Shell) -> None:
    before = read_exclude()
    options = ("--network", "dev", "--app", BALLOT, "--no-mine", "--detach", "--dir", "lab")
    assert shell("devnet", "up", "-n", "1", *options).code == 0
    try:
        wait_until(Path("lab/node0/apps/ballot").exists)
    finally:
        shell("devnet", "down", "--dir", "lab")
    shutil.rmtree("lab", ignore_errors=True)

    own = {"lab/pychain.toml", "lab/node0/spec.toml"}
    Path("lab/node0").mkdir(parents=True)
    for name in own:
        Path(name).touch()

    assert (stage_all(), read_exclude()) == (own, before)


def test_secrets_stay_ignored_if_the_user_has_made_the_gitignore_visible(shell: Shell) -> None:
    create_network(shell, "data")
    with Path("data/.gitignore").open("a") as file:
        file.write("!.gitignore\n")
    DataDirectory(Path("data")).close()

    git("clean", "-qfd")

    assert not Path("data/.gitignore").exists()
    assert staged_secrets() == []


def test_linked_work_tree_hides_no_settings_of_a_later_directory(shell: Shell) -> None:
    enter_checkout("worktree")
    create_network(shell, "data")
    shutil.rmtree("data")
    Path("data").mkdir()
    Path("data/pychain.toml").touch()

    assert stage_all() == {"data/pychain.toml"}


def test_removal_of_a_linked_work_tree_with_a_wallet_is_refused(shell: Shell) -> None:
    enter_checkout("worktree")
    assert shell("wallet", "create", "--network", "dev", "--datadir", "data").code == 0
    with pytest.raises(subprocess.CalledProcessError):
        git("-C", "../project", "worktree", "remove", "../linked")


def test_wallet_is_protected_where_git_is_not_installed(shell: Shell, monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patch:
        patch.setenv("PATH", "")
        assert shell("wallet", "create", "--network", "dev", "--datadir", ".").code == 0
        assert "without git" in shell.fails(EXIT_FAILURE, "wallet", "backup", "w", "--network", "dev", "--datadir", ".")
    for _ in range(2):
        git("clean", "-qfd")
    assert Path("wallets/default.json").exists()


BACKUPS = ["backup {}", "wallet backup {}", "wallet export --output {}"]


@pytest.fixture
def office(shell: Shell) -> None:
    create_network(shell, "../office")
    assert shell("wallet", "create", *OFFICE).code == 0


@pytest.mark.usefixtures("office")
@pytest.mark.parametrize("command", BACKUPS)
def test_backup_is_refused_in_a_work_tree_unless_the_users_rule_ignores_it(shell: Shell, command: str) -> None:
    Path("../link").symlink_to("project/saved")
    for name in ("saved", "../link", "#[a]*?\\"):
        assert "outside the git repository" in shell.fails(EXIT_FAILURE, *command.format(name).split(), *OFFICE)
    assert os.listdir() == [".git"]

    Path(".git/info").mkdir(exist_ok=True)
    Path(".git/info/exclude").write_text("/saved\n")
    for _ in range(2):
        assert shell(*command.format("saved").split(), *OFFICE).code == 0
        Path("saved").unlink()


@pytest.mark.usefixtures("office")
@pytest.mark.parametrize("rule", ["of release 0.20", "of a data directory", "negated"])
def test_backup_is_refused_if_only_pychains_rule_or_none_ignores_it(shell: Shell, rule: str) -> None:
    Path(".git/info").mkdir(exist_ok=True)
    if rule == "of a data directory":
        create_network(shell, "out")
    else:
        Path("out").mkdir()
        old = "# pychain has added these lines, because the files hold secrets.\n/out/a.tar\n/out/a.tar.part\n"
        Path(".git/info/exclude").write_text("*.tar\n!a.tar\n" if rule == "negated" else old)

    assert "outside the git repository" in shell.fails(EXIT_FAILURE, "backup", "out/a.tar", *OFFICE)


@pytest.mark.usefixtures("office")
def test_earlier_backup_is_not_kept_under_a_name_that_git_would_stage(shell: Shell) -> None:
    Path(".gitignore").write_text("*.tar")
    shell.ok("backup", "a.tar", *OFFICE)
    earlier = Path("a.tar").read_bytes()
    Path("../office/faucet.key").unlink()

    assert "a.tar.kept-1" in shell.fails(EXIT_FAILURE, "backup", "a.tar", *OFFICE)

    assert (Path("a.tar").read_bytes(), unignored()) == (earlier, {".gitignore"})


@pytest.mark.wide
@pytest.mark.linux("a mount namespace")
@pytest.mark.needs("unshare")
@pytest.mark.usefixtures("office")
@pytest.mark.parametrize("is_ignored", [True, False])
@pytest.mark.parametrize("command", BACKUPS)
def test_backup_to_a_mounted_volume_follows_the_users_rules(command: str, is_ignored: bool) -> None:
    Path("volume").mkdir()
    Path(".gitignore").write_text("/volume/\n" if is_ignored else OWN_RULES)
    mounted = ["unshare", "--map-root-user", "--mount", "sh", "-ec", 'mount -t tmpfs disk volume; "$@"', "sh"]
    if subprocess.run([*mounted, "true"], capture_output=True, check=False).returncode:
        pytest.skip("this process may not mount a file system")
    words = [sys.executable, "-m", "pychain", *command.format("volume/saved").split(), *OFFICE]

    done = subprocess.run([*mounted, *words], capture_output=True, text=True, check=False)

    assert done.returncode == (0 if is_ignored else EXIT_FAILURE), done.stderr
    assert is_ignored or "a rule in your own .gitignore" in done.stderr


def test_wallet_in_a_linked_folder_is_ignored(shell: Shell) -> None:
    for folder in ("../cold", "keys"):
        Path(folder).mkdir()
    Path("../cold/wallets").symlink_to("../project/keys")

    assert shell("wallet", "create", "--network", "dev", "--datadir", "../cold").code == 0

    assert Path("keys/default.json").exists()
    assert "keys/default.json" not in unignored()


def test_cards_are_ignored(shell: Shell, tmp_path: Path) -> None:
    create_network(shell, "../office")
    with threaded_node(tmp_path / "office", web=True):
        result = shell("network", "link", "anna", "--sheet", "cards.html", "--url", "https://office.example", *OFFICE)

    assert (result.code, Path("cards.html").exists()) == (0, True)
    assert unignored() == set()


@pytest.mark.linux("/proc")
@pytest.mark.parametrize(
    "command",
    ["wallet create second", "network invite anna --host 127.0.0.1:9"],
)
def test_redirected_output_with_a_secret_is_ignored(shell: Shell, command: str) -> None:
    create_network(shell, "../office")
    assert shell("wallet", "create", *OFFICE).code == 0

    with Path("secret").open("wb") as output:
        subprocess.run([sys.executable, "-m", "pychain", *command.split(), *OFFICE], stdout=output, check=True)

    assert unignored() == set()


@pytest.mark.linux("/proc")
@pytest.mark.usefixtures("office")
@pytest.mark.parametrize("command", ["backup -", "wallet export", "wallet backup -"])
def test_redirected_backup_is_refused(command: str) -> None:
    with Path("secret").open("wb") as output:
        done = subprocess.run([sys.executable, "-m", "pychain", *command.split(), *OFFICE], stdout=output, check=False)

    assert (done.returncode, Path("secret").read_bytes()) == (EXIT_FAILURE, b"")


@pytest.mark.linux("/proc")
def test_users_file_is_ignored_once_a_recovery_phrase_is_appended_to_it() -> None:
    Path("NOTES.md").write_text("setup\n")
    command = [sys.executable, "-m", "pychain", "wallet", "create", "--network", "dev", "--datadir", "../cold"]

    with Path("NOTES.md").open("ab") as output:
        subprocess.run(command, stdout=output, check=True)

    assert unignored() == set()


def test_gitignore_protects_the_keys_if_the_repository_cannot_be_written(shell: Shell) -> None:
    shutil.rmtree(".git/info", ignore_errors=True)
    Path(".git/info").touch()

    create_network(shell, ".")

    assert unignored() == {".gitignore"}


def give_project_away() -> None:
    require_other_users()
    subprocess.run(["chown", "-hR", f"{OTHER_USER}:{OTHER_USER}", "."], check=True)


@pytest.mark.usefixtures("office")
def test_root_neither_runs_git_nor_writes_in_another_users_repository(shell: Shell, monkeypatch) -> None:
    Path("../bin").mkdir()
    Path("../bin/git").write_text(f"#!/bin/sh\ntouch '{Path.cwd()}/executed'\n")
    Path("../bin/git").chmod(0o755)
    Path(".gitignore").write_text("*.tar")
    give_project_away()
    before = {path: path.stat().st_mtime_ns for path in Path(".git").rglob("*")}

    with monkeypatch.context() as patch:
        patch.setenv("PATH", os.path.abspath("../bin"), prepend=os.pathsep)
        shell.ok("network", "invite", "anna", "--output-dir", "out", "--host", "127.0.0.1:9", *OFFICE)
        assert "outside the git repository" in shell.fails(EXIT_FAILURE, "backup", "office.tar", *OFFICE)

    assert unignored() == {".gitignore", "out/.gitignore"}
    assert {path: path.stat().st_mtime_ns for path in Path(".git").rglob("*")} == before
