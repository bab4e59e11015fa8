"""`.ci/macos` really gives a test's processes the properties of macOS. Otherwise its stage would prove nothing."""

import errno
import fcntl
import os
import signal
import socket
import subprocess
import sys
from pathlib import Path

import lmdb
import psutil
import pytest

from pychain.daemon.net import listeners
from tests.support.connections import need_ipv6, reset_connection
from tests.support.waiting import TIMEOUT_S, wait_until

pytestmark = pytest.mark.skipif("not config.getoption('--imitated-macos')", reason="only .ci/macos imitates macOS")


def test_imitation_has_the_addresses_and_files_of_macos(tmp_path: Path) -> None:
    assert sys.platform == "darwin"
    with socket.socket() as listener, pytest.raises(OSError, match=f"Errno {errno.EADDRNOTAVAIL}"):
        listener.bind(("127.0.0.2", 0))
    (tmp_path / "é€🔑").touch()
    with pytest.raises(OSError, match=f"Errno {errno.EILSEQ}"):
        (tmp_path / "caf\udce9.txt").touch()
    with lmdb.open(str(tmp_path)) as store:
        assert store.stat()["psize"] == 16384
    assert not os.path.exists("/proc/self")
    assert not os.access("/dev/shm", os.W_OK)


def test_imitation_reaches_an_isolated_child() -> None:
    code = "import os; from pychain.devnet import stores; print(stores.USES_SEMAPHORES, os.path.exists('/proc'))"
    assert subprocess.check_output([sys.executable, "-I", "-O", "-c", code], text=True) == "True False\n"


def test_terminal_queues_1024_bytes_and_ends_with_an_empty_read() -> None:
    window, terminal = os.openpty()
    os.set_blocking(terminal, False)
    assert os.write(terminal, b"x" * 2000) == 1024
    with pytest.raises(BlockingIOError):
        os.write(terminal, b"x")
    os.close(terminal)

    assert b"".join(iter(lambda: os.read(window, 4096), b"")) == b"x" * 1024
    os.close(window)


def test_end_of_a_named_pipe_wakes_only_one_reader(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe")
    writer = os.open(tmp_path / "pipe", os.O_RDWR)
    with (tmp_path / "pipe").open("rb") as pipe:
        readers = [subprocess.Popen(["head", "-c", "1"], stdin=pipe) for _ in range(2)]

        def read_states() -> list[str]:
            return sorted(psutil.Process(each.pid).status() for each in readers)

        try:
            wait_until(lambda: read_states() == ["sleeping", "sleeping"])
            os.close(writer)
            wait_until(lambda: read_states() == ["sleeping", "zombie"])
            assert pipe.read() == b"", "a later read returns the end"
        finally:
            for each in readers:
                each.kill()
                each.wait()


def test_backlog_of_0_queues_connections() -> None:
    with socket.create_server(("127.0.0.1", 0), backlog=0) as listener:
        for _ in range(8):
            socket.create_connection(listener.getsockname(), TIMEOUT_S).close()


def test_wildcard_shares_its_port_with_a_single_address() -> None:
    with socket.create_server(("0.0.0.0", 0)) as wildcard:
        address = ("127.0.0.1", wildcard.getsockname()[1])
        with socket.create_server(address) as single, socket.create_connection(address):
            single.settimeout(TIMEOUT_S)
            single.accept()[0].close()
            with pytest.raises(OSError, match=f"Errno {errno.EADDRINUSE}"):
                socket.create_server(address)


def test_listeners_ask_for_an_interface_as_on_macos() -> None:
    assert listeners._GET_ADDRESS == 0xC0206921
    with socket.socket() as probe:
        answer = fcntl.ioctl(probe, listeners._GET_ADDRESS, b"lo".ljust(40, b"\0"))
    assert socket.inet_aton("127.0.0.1") in answer


def test_reset_ipv6_connection_has_no_address() -> None:
    need_ipv6()
    with socket.create_server(("::1", 0), family=socket.AF_INET6) as listener:
        reset_connection(listener.getsockname())
        client, address = listener.accept()
        client.close()
    assert address is None


def test_group_of_a_zombie_refuses_signals() -> None:
    with subprocess.Popen(["sleep", "600"], start_new_session=True) as process:
        os.killpg(process.pid, signal.SIGKILL)
        os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOWAIT)
        with pytest.raises(PermissionError):
            os.killpg(process.pid, signal.SIGKILL)


def test_sed_takes_the_word_after_i_for_a_suffix(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("old\n")
    subprocess.run(["sed", "-i", ".bak", "s/old/new/", "file"], cwd=tmp_path, check=True)
    assert {each.name: each.read_text() for each in tmp_path.iterdir()} == {"file": "new\n", "file.bak": "old\n"}
