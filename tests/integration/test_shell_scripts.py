"""A shell script that uses pychain's commands is tested with a node's `url` and `login`."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from pychain.base.units import COIN
from pychain.testing import Node, network
from tests.daemon.process import TIMEOUT_S

PAYOUT = """
pychain wallet import payroll --dev-key 0 --wallet payroll >&2
pychain wallet send "$1" 2.5 --wallet payroll --account payroll --idempotency-key january
"""


def run_script(node: Node, datadir: Path, script: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    variables = {
        "PYCHAIN_NODE_URL": node.url,
        "PYCHAIN_NODE_LOGIN": node.login,
        "PYCHAIN_NETWORK": "dev",
        "PYCHAIN_DATADIR": str(datadir),
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
    }
    command = ["sh", "-ec", script, "script", *arguments]
    return subprocess.run(
        command, env=os.environ | variables, capture_output=True, text=True, timeout=TIMEOUT_S, check=False
    )


@pytest.mark.parametrize("world", ["virtual", pytest.param("real", marks=pytest.mark.wide)])
def test_script_pays_once_and_meets_the_tests_faults(world: str, tmp_path: Path) -> None:
    with network(1, world=world) as net:
        node, ann = net[0], net[0].wallet("ann")

        node.misbehave(next=["drop"], method="sendnewtransaction")
        paid = run_script(node, tmp_path, "pychain wallet create payroll >&2" + PAYOUT, ann.address)
        assert paid.returncode == 0, paid.stderr
        node.mine()
        assert ann.balance() == 2.5 * COIN

        node.misbehave(rpc_errors=1)
        assert run_script(node, tmp_path, "pychain getblockcount").returncode == 1
