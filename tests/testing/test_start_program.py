"""`Node.start_program`: the program's life, its failures, and that nothing is left of it."""

import asyncio
import os
import re
import signal
import socket
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import psutil
import pytest

from pychain.testing import network, supervisor
from tests.support.ports import reserve_port
from tests.support.waiting import TIMEOUT_S, wait_until
from tests.testing.runtimes import environment, in_virtual_and_wide_real, run_pytest

FAMILY = """
import os, subprocess, sys, time
sleep = [sys.executable, "-c", "import time; time.sleep(600)"]
children = [
    subprocess.Popen(sleep),
    subprocess.Popen(sleep, start_new_session=True),
    subprocess.Popen(sleep, start_new_session=True, env={"LD_LIBRARY_PATH": os.getenv("LD_LIBRARY_PATH", "")}),
]
daemon = subprocess.check_output(["sh", "-c", "sleep 600 >/dev/null & echo $!"], start_new_session=True, text=True)
with open("pids.new", "w") as file:
    print(os.getpid(), *[each.pid for each in children], daemon, file=file)
os.replace("pids.new", "pids")
time.sleep(600)
"""
"""A program with children that leave its session, lose its environment or lose their parent."""


def python(source, *arguments):
    return [sys.executable, "-c", source, *arguments]


def pop_family(folder: Path) -> list[psutil.Process]:
    wait_until((folder / "pids").exists)
    family = [psutil.Process(int(pid)) for pid in (folder / "pids").read_text().split()]
    (folder / "pids").unlink()
    return family


def is_alive(process: psutil.Process) -> bool:
    try:
        return process.is_running() and process.status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False


@pytest.fixture
def node():
    with network(1, world="virtual") as net:
        yield net[0]


@in_virtual_and_wide_real
@pytest.mark.usefixtures("_world")
def test_program_reaches_its_node_with_the_given_directory_and_variables(pychain_node, tmp_path):
    script = 'echo "$PYCHAIN_NODE_URL $PYCHAIN_NODE_LOGIN $NAME $1" > seen'

    pychain_node.start_program(["sh", "-c", script, "sh", 7], cwd=tmp_path, env={"NAME": Path("a b")}).wait()

    assert (tmp_path / "seen").read_text() == f"{pychain_node.url} {pychain_node.login} a b 7\n"


def test_restart_and_the_networks_end_kill_all_descendants(tmp_path):
    with network(1, world="virtual") as net:
        program = net[0].start_program(python(FAMILY), cwd=tmp_path)
        first = pop_family(tmp_path)

        program.restart()

        assert not any(map(is_alive, first))
        second = pop_family(tmp_path)
        assert all(map(is_alive, second))
    assert not any(map(is_alive, second))


def test_stop_waits_for_the_clean_end_of_a_shells_child(node, tmp_path):
    source = """
import signal, sys, time
signal.signal(signal.SIGTERM, lambda *_: (time.sleep(0.2), open("clean", "w").close(), sys.exit()))
open("ready", "w").close()
time.sleep(600)
"""
    program = node.start_program(["sh", "-c", '"$@"; exit 1', "sh", *python(source)], cwd=tmp_path)
    node.wait((tmp_path / "ready").exists)

    assert program.stop() == -signal.SIGTERM
    assert (tmp_path / "clean").exists()
    with pytest.raises(AssertionError, match="not running"):
        program.stop()


SAVES_AT_SIGTERM = """
import signal, sys, time
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
try:
    print("ready")
    time.sleep(600)
finally:
    time.sleep(0.5)
    open("saved", "w").close()
"""
WRAPPER = """
import signal, subprocess, sys, time
signal.signal(signal.SIGTERM, lambda *_: (time.sleep(0.2), child.terminate()))
child = subprocess.Popen(sys.argv[1:])
sys.exit(child.wait())
"""
"""Passes SIGTERM on, as `uv run` does. Its pause keeps the kernel from merging two signals."""
SHELL = ["sh", "-c", '"$@"; exit', "sh"]


@pytest.mark.parametrize(
    "wrappers",
    [
        python(WRAPPER),
        pytest.param([*SHELL, *python(WRAPPER)], marks=pytest.mark.wide),
        pytest.param([*python(WRAPPER), *SHELL], marks=pytest.mark.wide),
    ],
    ids=["wrapper", "wrapper in a shell", "shell in a wrapper"],
)
def test_stop_signals_a_wrapped_program_once(node, tmp_path, wrappers):
    program = node.start_program([*wrappers, *python(SAVES_AT_SIGTERM)], cwd=tmp_path)
    program.wait_output("ready")

    program.stop()

    assert (tmp_path / "saved").exists()


def test_end_of_the_network_lets_the_program_clean_up(tmp_path):
    with network(1, world="virtual") as net:
        net[0].start_program(python(SAVES_AT_SIGTERM), cwd=tmp_path).wait_output("ready")

    assert (tmp_path / "saved").exists()


def test_end_of_the_network_kills_a_program_that_ignores_sigterm(tmp_path, monkeypatch):
    monkeypatch.setattr(supervisor, "CLEAN_UP_S", 0.05)
    with network(1, world="virtual") as net:
        program = net[0].start_program(["sh", "-c", "trap '' TERM; echo $$; exec sleep 600"])
        process = psutil.Process(int(program.wait_output("")))

    assert not is_alive(process)


def test_stop_reaches_a_child_that_only_its_parent_tied_to_the_program(node):
    source = """
import subprocess, time
print(subprocess.Popen(["/bin/sh", "-c", "exec sleep 600"], start_new_session=True, env={}).pid)
time.sleep(600)
"""
    program = node.start_program(python(source))
    child = psutil.Process(int(program.wait_output("")))

    program.stop()

    assert not is_alive(child)


def test_process_that_cannot_be_signalled_gives_an_error(monkeypatch):
    def refuse(pid, number, send=os.kill):
        if pid == process.pid:
            raise PermissionError
        send(pid, number)

    monkeypatch.setattr(supervisor, "CLEAN_UP_S", 0.05)
    with network(1, world="virtual") as net:
        process = psutil.Process(int(net[0].start_program(["sh", "-c", "echo $$; exec sleep 600"]).wait_output("")))
        try:
            with monkeypatch.context() as as_under_sudo:
                as_under_sudo.setattr(os, "kill", refuse)
                as_under_sudo.setattr(os, "killpg", refuse)
                with pytest.raises(AssertionError, match=f"cannot be killed, so process {process.pid} "):
                    net.close()
        finally:
            process.kill()
            process.wait()


def test_ending_many_children_reads_the_processes_only_a_few_times(node, monkeypatch):
    program = node.start_program(["sh", "-c", "for i in $(seq 60); do sleep 600 & done; echo ready; wait"])
    program.wait_output("ready")
    listings = []
    pids = psutil._psplatform.pids
    monkeypatch.setattr(psutil._psplatform, "pids", lambda: listings.append(1) or pids())

    program.kill()

    assert 0 < len(listings) < 10


def test_connection_of_a_shells_background_child_belongs_to_the_program(node):
    source = "import socket, sys, time; s = socket.create_connection(('127.0.0.1', int(sys.argv[1]))); time.sleep(600)"
    with closing(socket.create_server(("127.0.0.1", 0))) as server:
        port = server.getsockname()[1]
        program = node.start_program(["sh", "-c", '("$@" &); sleep 600', "sh", *python(source, port)])
        connection, (_, caller_port) = server.accept()
        with connection:
            assert program._supervisor.has_connection(caller_port, port)
            assert not program._supervisor.has_connection(port, caller_port)


def test_pause_freezes_all_processes_until_resume_or_stop(node, tmp_path):
    program = node.start_program(python(FAMILY), cwd=tmp_path)
    family = pop_family(tmp_path)

    program.pause()
    wait_until(lambda: all(each.status() == psutil.STATUS_STOPPED for each in family))
    program.resume()
    wait_until(lambda: not any(each.status() == psutil.STATUS_STOPPED for each in family))
    program.pause()

    assert program.stop() == -signal.SIGTERM


def test_program_that_ignores_sigterm_is_killed_and_fails_the_test(node, tmp_path):
    program = node.start_program(
        ["sh", "-c", "trap '' TERM; echo $$ > pids.new; mv pids.new pids; sleep 600"], cwd=tmp_path
    )
    family = pop_family(tmp_path)

    with pytest.raises(AssertionError, match=r"has not ended within 0\.05 s after SIGTERM"):
        program.stop(timeout=0.05)
    assert not any(map(is_alive, family))


def test_each_start_waits_for_the_port(node):
    source = "import socket, sys, time; time.sleep(0.2); s = socket.create_server(('127.0.0.1', int(sys.argv[1])))\n"
    port = reserve_port()
    program = node.start_program(python(source + "time.sleep(600)", port), port=port)
    socket.create_connection(("127.0.0.1", port)).close()
    program.restart()
    socket.create_connection(("127.0.0.1", port)).close()


def test_port_of_a_server_with_only_ipv6_is_found(node):
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        pytest.skip("this machine has no IPv6 loopback")
    source = "import socket, sys, time; s = socket.create_server(('::1', int(sys.argv[1])), family=socket.AF_INET6)\n"
    port = reserve_port()

    node.start_program(python(source + "time.sleep(600)", port), port=port)

    socket.create_connection(("::1", port)).close()


def test_port_that_is_taken_or_never_opened_gets_a_message(node):
    with closing(socket.create_server(("127.0.0.1", 0))) as other, pytest.raises(AssertionError, match="another pro"):
        node.start_program(["sleep", "600"], port=other.getsockname()[1])
    port = reserve_port()
    with pytest.raises(AssertionError, match=f"does not listen on port {port}"):
        node.start_program(["sleep", "600"], port=port, timeout=0.05)
    with pytest.raises(AssertionError, match="has exited with code 0 before it listened"):
        node.start_program(["true"], port=port)


@pytest.mark.parametrize(
    ("arguments", "error", "message"),
    [
        ({"command": ["./absent", "x y"]}, AssertionError, "cannot start the program `./absent 'x y'`: ./absent: "),
        ({"command": [__file__]}, AssertionError, "cannot start the program .*ermission denied"),
        ({"command": ["true"], "cwd": "absent"}, AssertionError, "its working directory .*absent: "),
        ({"command": "node app.js"}, TypeError, "must be a list"),
        ({"command": []}, ValueError, "is empty"),
        ({"command": ["echo", None]}, TypeError, "not NoneType"),
        ({"command": ["true"], "env": {"A": 1.5}}, TypeError, r"env\['A'\]"),
        ({"command": ["true"], "port": 0}, ValueError, "port 0 is invalid"),
    ],
)
def test_command_that_cannot_start_gets_one_message(node, arguments, error, message):
    with pytest.raises(error, match=message):
        node.start_program(**arguments)


def test_error_exit_ends_a_wait_at_once_and_is_reported_once(node):
    node.start_program(python("print('last\\x1b words'); raise SystemExit(3)"))

    with pytest.raises(AssertionError, match=r"(?s)has exited with code 3.*    last\\x1b words"):
        node.wait(lambda: False, timeout=TIMEOUT_S)


def test_kill_does_not_hide_an_earlier_error_exit(node):
    program = node.start_program(["false"])
    wait_until(lambda: not program._supervisor.is_running)

    with pytest.raises(AssertionError, match="has exited with code 1"):
        program.kill()


def test_asynchronous_kit_awaits_the_program(tmp_path):
    async def main():
        async with network(1, world="virtual") as net:
            program = await net[0].start_program(["sh", "-c", "echo run >> runs"], cwd=tmp_path)
            await program.wait()
            await program.restart()
            await program.wait()
            assert await program.output == ""

    asyncio.run(main())
    assert (tmp_path / "runs").read_text() == "run\nrun\n"


def test_asynchronous_wait_lets_other_tasks_run_and_can_be_cancelled():
    async def main():
        async with network(1, world="virtual") as net:
            program = await net[0].start_program(["sleep", "600"])
            waiting = asyncio.ensure_future(program.wait(600))
            await asyncio.sleep(0)
            await net[0].mine()
            waiting.cancel()
            await asyncio.wait_for(net[0].start_program(["sleep", "600"], port=reserve_port(), timeout=600), 0.1)

    with pytest.raises(TimeoutError):
        asyncio.run(main())


REPORTS = """
import sys, time, psutil, pytest

def test_exits(pychain_node):
    program = pychain_node.start_program(["sh", "-c", "echo the last words; exit 4"])
    while program._supervisor.is_running:
        time.sleep(0.01)

def test_fails(pychain_node, tmp_path):
    source = "print('not flushed'); open('up', 'w'); import time; time.sleep(600)"
    pychain_node.start_program([sys.executable, "-c", source], cwd=tmp_path)
    pychain_node.wait((tmp_path / "up").exists)
    assert False

@pytest.fixture(scope="module")
def shared(pychain_shared_network):
    with pychain_shared_network(1) as net:
        yield net[0], net[0].start_program(["sleep", "600"])

@pytest.mark.parametrize("attempt", range(2))
def test_shares(shared, attempt):
    node, lasting = shared
    assert lasting._supervisor.is_running
    assert [each.cmdline() for each in psutil.Process().children()].count(["sleep", "601"]) == 0
    node.start_program(["sleep", "601"])
"""


@pytest.mark.parametrize(
    "options",
    [
        ["--pychain-world=virtual"],
        pytest.param(["--pychain-world=real", "-p", "xdist.plugin", "-n", "1"], marks=pytest.mark.wide),
    ],
)
def test_pytest_reports_the_output_and_ends_a_tests_programs_on_a_shared_network(tmp_path, options):
    (tmp_path / "test_it.py").write_text(REPORTS)

    output = run_pytest(tmp_path, "-q", *options).stdout

    assert "2 failed, 2 passed in" in output, output
    assert re.search(r"has exited with code 4, and its output ends with:\n.*    the last words", output)
    assert re.search(r"is running, and its output ends with:\n    not flushed", output)


@pytest.mark.parametrize("number", [signal.SIGKILL, pytest.param(signal.SIGINT, marks=pytest.mark.wide)])
def test_nothing_is_left_after_a_signal_to_pytests_process_group(tmp_path, number):
    test = f"def test_it(pychain_node):\n    pychain_node.start_program({python(FAMILY)!r}).wait(600)"
    (tmp_path / "test_it.py").write_text(test)
    command = [sys.executable, "-m", "pytest", "-p", "pychain.testing.plugin", "--pychain-world=virtual"]
    with subprocess.Popen(command, cwd=tmp_path, env=environment(), stdout=subprocess.DEVNULL, process_group=0) as run:
        try:
            family = pop_family(tmp_path) + psutil.Process(run.pid).children()
        finally:
            os.killpg(run.pid, number)

    wait_until(lambda: not any(map(is_alive, family)))
