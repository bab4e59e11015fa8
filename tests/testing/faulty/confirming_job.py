"""A job in its own process marks a paid deposit as failed at any error but "not found". elizaOS/eliza 11154."""

import subprocess
import sys
import time
from pathlib import Path

from json_rpc import FAILURES, JsonRpc


def confirm(rpc, txid, buggy):
    while True:
        try:
            if rpc("getrawtransaction", txid, True).get("confirmations", 0) >= 2:
                return "credited"
        except FAILURES as error:
            if buggy and "No such" not in str(error):
                return "failed"
        time.sleep(0.1)


def test_deposit_is_credited(node, tmp_path, buggy):
    txid, result = node.wallet(0).send(node.wallet("shop"), 500), tmp_path / "result"
    with subprocess.Popen([sys.executable, __file__, node.url, node.login, txid, str(buggy), result]) as job:
        try:
            node.mine(2)
            node.wait(lambda: job.poll() is not None, timeout=20)
        finally:
            job.kill()
    assert result.read_text() == "credited"


if __name__ == "__main__":
    url, login, txid, buggy, result = sys.argv[1:]
    Path(result).write_text(confirm(JsonRpc(url, login), txid, buggy == "True"))
