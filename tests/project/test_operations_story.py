"""Types the story of docs/operations/README.md on a laptop, whose three servers are network namespaces.

`ssh`, `sudo` and `systemctl` are imitated, and each server has its own `/var/lib`. The installation is left out, so the
servers run this checkout with the command line and the variables of the page's service, but without its sandbox.
"""

import os
import re
import shlex
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from tests.project.test_operations import read_unit
from tests.support.document import Document
from tests.support.guide import Terminal
from tests.support.nat import NatHost, internet
from tests.support.output import Block, read_blocks
from tests.support.waiting import wait_until

pytestmark = [
    pytest.mark.wide,
    pytest.mark.timeout(600),
    pytest.mark.linux("network namespaces"),
    pytest.mark.needs("ip"),
]

SERVERS = ("192.0.2.1", "192.0.2.2", "192.0.2.3")
LAPTOP = "192.0.2.4"
STORY = Document("operations/README.md").section("Three servers and a laptop")

SSH = """
server=$SERVERS/$1
shift
exec ip netns exec "$(cat "$server/namespace")" env -i PATH="$PATH" \\
    sh -ec 'mount --bind "$0/lib" /var/lib; eval "$1"' "$server" "$*"
"""
"""Like the real one, it passes no variables. The mount is private to the command, as `ip netns exec` arranges."""
SYSTEMCTL = """
case "$*" in "enable --now pychain" | "start pychain") ;; *) echo "not imitated: $*" >&2; exit 1 ;; esac
flock /var/lib/pychain/.lock true
{environment} {command} </dev/null >>/var/lib/journal 2>&1 &
until test -e /var/lib/pychain/ready.json; do kill -0 $!; sleep 0.1; done
"""
"""Returns when the node is ready. The node stays in the terminal's process group, and ends with it."""


def write_programs(directory: Path) -> None:
    service = read_unit()["Service"]
    command = service["ExecStart"].removeprefix("/opt/pychain/bin/")
    programs = {
        "ssh": SSH,
        "sudo": 'exec "$@"',
        "systemctl": SYSTEMCTL.format(environment=service["Environment"], command=command),
        "pychain": f'exec {shlex.quote(sys.executable)} -m pychain "$@"',
        "python3": f'exec {shlex.quote(sys.executable)} "$@"',
    }
    directory.mkdir()
    for name, script in programs.items():
        (directory / name).write_text(f"#!/bin/sh -e\n{script}\n")
        (directory / name).chmod(0o755)


def add_address(host: NatHost, address: str) -> None:
    subprocess.run([*host.inside, "ip", "address", "add", f"{address}/24", "dev", "eth0"], check=True)


def type_block(terminal: Terminal, block: Block) -> None:
    """Type a block. One whose output the page shows only reads, so it is repeated until the nodes have caught up."""
    differences = []

    def matches() -> bool:
        printed = terminal.type(block.text)
        differences.append(block.shown and block.shown.find_difference(printed))
        return differences[-1] is None

    wait_until(matches, lambda: f"{block.text}{differences[-1]}", longest_pause_s=2)


def read_commands(kind: str) -> list[Block]:
    return [block for block in read_blocks(STORY) if block.comment == f"{kind} command"]


@contextmanager
def open_laptop(tmp_path: Path) -> Iterator[Terminal]:
    """Provide a terminal on the laptop, in the folder `laptop`. Its transcript is the file `shown`."""
    write_programs(tmp_path / "bin")
    home = tmp_path / "laptop"
    home.mkdir()
    variables = {
        "PATH": f"{tmp_path / 'bin'}:{os.environ['PATH']}",
        "SERVERS": str(tmp_path),
        "XDG_DATA_HOME": str(home),
        "PYCHAIN_PASSWORD": "what the reader types at the wallet's prompt",
    }

    with internet() as network, ExitStack() as stack:
        for address in SERVERS:
            add_address(server := network.public(), address)
            (tmp_path / address / "lib").mkdir(parents=True)
            (tmp_path / address / "namespace").write_text(server.name)
        add_address(laptop := network.public(), LAPTOP)
        transcript = stack.enter_context((tmp_path / "shown").open("w+b"))
        yield stack.enter_context(laptop.call(Terminal, "bash", home, os.environ | variables, transcript))


def test_story_has_only_its_installation_and_the_typed_commands() -> None:
    installation, *others = [block for block in read_blocks(STORY) if block.kind.startswith("sh")]

    assert "pip install" in installation.text
    assert others == read_commands("laptop") + read_commands("rehearsal")


def test_three_servers_are_looked_after_from_a_laptop(tmp_path: Path) -> None:
    with open_laptop(tmp_path) as terminal:
        for block in read_commands("laptop"):
            type_block(terminal, block)

        assert "203.0.113.7" in terminal.type("on 192.0.2.2 peers ban\n")
        assert terminal.type("on 192.0.2.1 peers ban\n") == "No bans.\n"
        wait_until(lambda: terminal.type("on 192.0.2.3 getconnectioncount\n") == "2\n", "the node has not returned")

    assert (tmp_path / "laptop" / "admin.password").read_text().strip() not in (tmp_path / "shown").read_text()
    assert [path.relative_to(tmp_path).parts[0] for path in tmp_path.rglob("default.json")] == ["laptop"]


def test_rehearsal_reaches_a_mined_payment(tmp_path: Path) -> None:
    select_network, add_settings, pay, show_balance = read_commands("rehearsal")
    create_wallet, write_settings, *later = read_commands("laptop")

    with open_laptop(tmp_path) as terminal:
        for block in (select_network, create_wallet, write_settings, add_settings, *later):
            terminal.type(block.text)  # the output that the page shows is that of `main`
        wait_until(lambda: re.search(r"(?m)^main +\S+ +[1-9]", terminal.type(show_balance.text)), "no reward")
        type_block(terminal, pay)
        type_block(terminal, show_balance)

        for server in SERVERS:
            type_block(terminal, show_balance._replace(text=f"on {server} wallet balance\n"))
