"""A devnet warns if nodes from outside can carry blocks around its faults."""

import re
import shlex
import subprocess

import pytest

from pychain.devnet.record import require_record
from tests.cli.run import Shell
from tests.cli.terminal import PYCHAIN
from tests.daemon.process import Daemon, DaemonApi
from tests.devnet.output import read_until
from tests.devnet.test_devnet_session import SPECS, running_devnet
from tests.support.waiting import wait_until

pytestmark = pytest.mark.wide


def connect(outsider, lab, index):
    """Connect an outside node to a node of the devnet, and wait until that node has it as a peer."""
    outsider.wait_ready().rpc("addnode", require_record(lab).nodes[index].p2p, "add")
    node, ready = DaemonApi(lab / f"node{index}"), (outsider.p2p, "ready")
    wait_until(lambda: ready in [(peer.get("listens_on"), peer["state"]) for peer in node.rpc("getpeerinfo")])


@pytest.mark.parametrize("plain", [False, True])
def test_only_outside_nodes_on_both_sides_cause_a_warning(capsys, tmp_path, plain):
    lab, config = tmp_path / "lab", tmp_path / "lab.toml"
    spec = tmp_path / "spec.toml"
    spec.write_text((SPECS / "dev.toml").read_text("utf-8").replace("\n[node]\n", "\n[node]\nplain = true\n"))
    config.write_text(f"plain = {str(plain).lower()}")
    if not plain:  # this node announces another port, but is no outsider
        (lab / "node1").mkdir(parents=True)
        (lab / "node1/pychain.toml").write_text('external = ["127.0.0.1:1"]')

    def warning_of(command):
        result = Shell(capsys)("devnet", *command.split(), "--dir", str(lab))
        assert result.code == 0, result.err
        return result.err

    with (
        running_devnet(
            "-n", "3", "--dir", str(lab), "--config", str(config), "--network", str(spec), "--no-mine"
        ) as up,
        Daemon(tmp_path / "first", network=str(spec), connect_only=True, plain=plain) as first,
        Daemon(tmp_path / "second", network=str(spec), connect_only=True, plain=plain) as second,
    ):
        connect(first, lab, 2)
        assert [warning_of(command) for command in ("lag 5", "lag 0", "partition 2")] == ["", "", ""]

        # The bridge appears during the partition.
        connect(first, lab, 1)
        read_until(up.stdout, f"apart: .*{first.p2p}")
        for command in ("status", "status --json", "heal", "partition 2", "lag 5", "heal"):
            assert f"{first.p2p} is connected to node1 node2" in warning_of(command), command
        assert [warning_of(command) for command in ("status", "partition 0")] == ["", ""]

        # Two outside nodes may be each other's peers.
        connect(second, lab, 0)
        assert second.p2p in warning_of("status")


def test_direct_connection_across_a_partition_causes_a_warning(capsys, tmp_path):
    lab, shell = tmp_path / "lab", Shell(capsys)
    with running_devnet("-n", "2", "--dir", str(lab), "--network", "dev", "--no-mine"):
        node, address = DaemonApi(lab / "node1"), require_record(lab).nodes[0].p2p
        shell.ok("devnet", "partition", "0", "--dir", str(lab))

        node.rpc("addnode", address, "add")
        wait_until(lambda: (address, "ready") in [(peer["addr"], peer["state"]) for peer in node.rpc("getpeerinfo")])
        warning = shell("devnet", "status", "--dir", str(lab)).err
        assert "node1 is connected directly to node0" in warning

        subprocess.run([*PYCHAIN, *shlex.split(re.search("`pychain ([^`]+)`", warning)[1])], check=True)
        assert shell("devnet", "status", "--dir", str(lab)).err == ""
