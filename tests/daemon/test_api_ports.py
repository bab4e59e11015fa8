"""A node on a machine whose address changes. Its password stays on the machine, and its URLs follow the address."""

from __future__ import annotations

import json
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from pychain.client import UnreachableError, endpoint_of
from tests.api.visitor import Visitor
from tests.daemon.process import TIMEOUT_S, Daemon

ALONE = ["unshare", "--net", "--map-root-user"]
OLD, NEW = "198.51.100.1", "198.51.100.2"


def test_cookie_is_not_sent_to_an_address_that_this_machine_has_lost(tmp_path: Path) -> None:
    (tmp_path / ".cookie").write_text("__cookie__:secret")
    (tmp_path / "ready.json").write_text(json.dumps({"api": f"http://{OLD}:4000"}))
    with pytest.raises(UnreachableError, match=OLD):
        endpoint_of(tmp_path)


@pytest.mark.wide
@pytest.mark.needs("unshare", "ip")
def test_node_stays_reachable_on_loopback_when_its_address_changes(tmp_path: Path) -> None:
    if subprocess.run([*ALONE, "ip", "link", "add", "lan", "type", "veth"], check=False).returncode != 0:
        pytest.skip("no network namespace can be made here")
    program = [*ALONE, sys.executable, "-m", __name__, str(tmp_path)]
    root = Path(__file__).parents[2]
    done = subprocess.run(program, cwd=root, capture_output=True, text=True, check=False, timeout=2 * TIMEOUT_S)
    assert done.returncode == 0, done.stderr


def ip(*commands: str) -> None:
    for command in commands:
        subprocess.run(["ip", *command.split()], check=True)


def change_address(root: Path) -> None:
    """Runs in a network namespace of its own."""
    ip(
        "link set lo up",
        "link add lan type veth peer name switch",
        "link set lan up",
        "link set switch up",
        f"addr add {OLD}/24 dev lan",
    )
    with (
        socket.create_server(("127.0.0.1", 4000)),
        Daemon(root / "one", network="dev", api_host=OLD, api_port=4000, web=True).wait_ready() as one,
        Daemon(root / "all", network="dev", api_host="0.0.0.0", api_port=5000, web=True).wait_ready() as everywhere,
    ):
        ready = one.ready or {}
        assert (ready["api_remote"], ready["api_tls_remote"]) == (f"http://{OLD}:4000/", f"https://{OLD}:4001/")
        assert (ready["api"].rpartition(":")[0], ready["api_tls"]) == ("http://127.0.0.1", "https://127.0.0.1:4001")
        assert Visitor(ready["api_tls_remote"], OLD).get("/web/login").status == 200
        assert Visitor(ready["api_remote"], OLD).get("/web/login").status == 403
        # A node of version 0.4 names its LAN address.
        (root / ".cookie").write_text("__cookie__:secret")
        (root / "ready.json").write_text(json.dumps({"api": ready["api_remote"]}))
        assert endpoint_of(root).host == OLD
        ip(f"addr del {OLD}/24 dev lan", f"addr add {NEW}/24 dev lan")
        assert f"no longer has the address {OLD}" in one.rpc("getblockchaininfo")["warnings"]
        one.until(lambda: (one.ready or {})["api_remote"] is None and "no longer has the address" in one.log)
        everywhere.until(lambda: (everywhere.ready or {})["api_tls_remote"] == f"https://{NEW}:5001/")
        ip(f"addr add {OLD}/24 dev lan")
        one.until(lambda: one.ready == ready)
        assert "address" not in one.rpc("getblockchaininfo")["warnings"]
        assert (one.stop(), everywhere.stop()) == (0, 0)


if __name__ == "__main__":
    change_address(Path(sys.argv[1]))
