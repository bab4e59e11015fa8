"""What the administrator and a member of a closed network see of each other, with real nodes."""

import os
import select
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from pychain.base.errors import ConfigError, PychainError
from pychain.chain.address import encode_address
from pychain.chain.spec import packaged_spec, packaged_text
from pychain.cli import sending
from pychain.cli.main import run
from pychain.extras.closed.directory import files
from pychain.wallet.keys import dev_key
from tests.cli.run import Shell
from tests.cli.terminal import PYCHAIN
from tests.daemon.process import TIMEOUT_S, Daemon
from tests.support.applications import write_office_spec

PAYEE = encode_address(packaged_spec("dev").hrp, dev_key(5).public_key)


@pytest.fixture(scope="module")
def admin(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Daemon]:
    spec = tmp_path_factory.mktemp("office") / "office.toml"
    spec.write_text(packaged_text("dev").replace('name = "dev"', 'name = "office"'))
    assert run(["network", "close", "--network", str(spec), "--datadir", str(spec.parent / "admin")]) == 0
    with Daemon(spec.parent / "admin").wait_ready() as daemon:
        yield daemon


@pytest.fixture
def shell(capsys: pytest.CaptureFixture[str], admin: Daemon) -> Shell:
    """The administrator's shell."""
    return Shell(capsys, "--datadir", str(admin.datadir))


def test_wrong_clock_of_a_member_is_reported_on_both_nodes(
    shell: Shell, admin: Daemon, capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    invitation = shell.ok("network", "invite", "anna", "ben", "--host", admin.p2p).out.split()[0]
    anna_shell = Shell(capsys, "--datadir", str(tmp_path / "anna"))
    anna_shell.ok("network", "join", invitation)
    with Daemon(tmp_path / "anna").wait_ready() as anna:
        anna.wait_until(lambda: anna.rpc("getconnectioncount") == 1)
        anna.rpc("dev_shiftclock", -7200)
        admin.wait_until(lambda: "(anna) is 2 h behind" in admin.log)
        anna.wait_until(lambda: anna.rpc("getblockchaininfo")["sync_problem"] == "clock")

        rows = {each["name"]: each for each in shell.ok("network", "members", "--json").json["members"]}
        assert (rows["anna"]["online"], rows["anna"]["height"], rows["anna"]["clock_agrees"]) == (True, 0, False)
        assert (rows["ben"]["online"], rows["ben"]["height"], rows["ben"]["last_seen"]) == (False, None, None)
        table = shell.ok("network", "members").out
        assert "never seen" in table
        assert "Another clock: anna." in table

        assert "done" not in anna_shell.ok("status").out
        assert anna_shell.ok("status", "--json").json["synced"] is False
        assert "WRONG  peers' clocks" in anna_shell("doctor").out
        paid = shell("faucet", PAYEE)
        assert (paid.code, "clock" in paid.err, "no peer has received" in paid.err) == (0, True, False)
    admin.wait_until(lambda: admin.rpc("getconnectioncount") == 0)
    assert "last seen" in shell.ok("network", "members").out
    paid = shell("faucet", PAYEE)
    assert paid.code == 0
    assert "no peer has received the transfer" in paid.err


@pytest.mark.wide
def test_sending_warns_if_the_only_peer_has_stopped_answering(
    shell: Shell, admin: Daemon, capsys: pytest.CaptureFixture[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sending, "SILENT_S", 0)
    invitation = shell.ok("network", "invite", "dora", "--host", admin.p2p).out.strip()
    Shell(capsys, "--datadir", str(tmp_path / "dora")).ok("network", "join", invitation)
    with Daemon(tmp_path / "dora").wait_ready() as dora:
        dora.wait_until(lambda: any("pingtime" in peer for peer in dora.rpc("getpeerinfo")))
        dora.process.send_signal(signal.SIGSTOP)
        try:
            admin.rpc("ping")
            paid = shell("faucet", PAYEE)
        finally:
            dora.process.send_signal(signal.SIGCONT)
        assert (paid.code, "no peer has received the transfer" in paid.err) == (0, True)
        admin.wait_until(lambda: "pingwait" not in admin.rpc("getpeerinfo")[0])


def test_join_consumes_a_whole_pasted_email(shell: Shell, admin: Daemon, tmp_path: Path) -> None:
    """The shell would execute any pasted text that the command leaves unread."""
    invitation = shell.ok("network", "invite", "carl", "--host", admin.p2p).out
    keyboard, terminal = os.openpty()
    try:
        os.write(keyboard, f"\nHi Carl,\n\n```\n{invitation}```\n\nBest regards\nthe unfinished line".encode())
        command = [*PYCHAIN, "network", "join", "--datadir", str(tmp_path / "carl")]
        joined = subprocess.run(command, stdin=terminal, capture_output=True, timeout=TIMEOUT_S, check=True)
        assert b"as 'carl'" in joined.stdout
        os.write(keyboard, b"\n")
        assert select.select([terminal], [], [], TIMEOUT_S)[0]
        assert os.read(terminal, 4096) == b"\n"
    finally:
        os.close(keyboard)
        os.close(terminal)


def test_error_for_a_file_of_another_user_suggests_chown(admin: Daemon, monkeypatch: pytest.MonkeyPatch) -> None:
    """The other user is simulated, because only root could create the file, and root may read any."""

    def refuse(path: Path, max_bytes: int) -> bytes:
        raise ConfigError(f"cannot read {path}: Permission denied")

    monkeypatch.setattr(files, "read_bytes", refuse)
    monkeypatch.setattr(os, "access", lambda path, mode: False)
    monkeypatch.setattr(os, "getuid", lambda: 54321)
    with pytest.raises(PychainError, match="chown -R 54321") as refused:
        files.read_member(admin.datadir)
    assert "new-key" not in str(refused.value)


@pytest.mark.wide
def test_doctor_expects_peers_only_after_somebody_is_invited(
    capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    shell = Shell(capsys, "--datadir", str(tmp_path / "admin"))

    def peers_are_ok() -> list[bool]:
        return [each["ok"] for each in shell("doctor", "--json").json if each["check"] == "peers"]

    shell.ok("network", "close", "--network", str(write_office_spec(tmp_path)))
    with Daemon(tmp_path / "admin").wait_ready() as node:
        assert peers_are_ok() == [True]
        shell.ok("network", "invite", "anna", "--host", node.p2p)
        assert peers_are_ok() == [False]
        (node.datadir / "invited.json").write_text("damaged")
        assert peers_are_ok() == [False]
