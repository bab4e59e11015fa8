"""Helpers for tests of nodes that run applications: random calls, and the comparison with a fresh replay."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from random import Random
from typing import Any

from pychain.apps.executor import Executor
from pychain.apps.loader import load_application, read_application
from pychain.apps.storage import MemoryStorage
from pychain.chain.block import decode_block
from pychain.chain.hashes import hash_hex
from pychain.chain.spec import packaged_spec

FILES = Path(__file__).parents[1] / "apps" / "files"
BALLOT, TROUBLE = str(FILES / "ballot.py"), str(FILES / "trouble.py")
DEV = packaged_spec("dev")

Call = Callable[..., Any]
"""Calls a JSON-RPC method of one node."""


def send_notes(call: Call, random: Random, count: int, key: int = 0) -> None:
    """Send calls to `trouble` that write and delete a few rows. Some fail, and some are malformed."""
    for _ in range(count):
        text = random.choice([None, 7, "a", "b", f"note {random.randrange(1000)}"])
        call("dev_callapp", "trouble", "note", {"number": random.randrange(-3, 9), "text": text}, key)


def assert_equals_replay(call: Call, path: str = TROUBLE) -> int:
    """Compare a node's rows, receipts and digest with a replay of its active chain. Returns the number of receipts."""
    definition = load_application(read_application(path), DEV.hrp, log=lambda line: None)
    replay, name = Executor(definition, DEV.genesis_hash, MemoryStorage()), definition.name
    for height in range(1, call("getblockcount") + 1):
        replay.connect(decode_block(bytes.fromhex(call("getblock", call("getblockhash", height), 0))))
    for table in definition.tables:
        page = call("getapprows", name, table, None, 1000)
        rows = [
            {"key": json.loads(key), "value": json.loads(value)} for key, value in replay.rows(table, None, 1000)[0]
        ]
        assert page["rows"] == rows
        assert (page["blockhash"], page["digest"]) == (hash_hex(replay.head.blockhash), replay.head.digest.hex())
    receipts = call("listappreceipts", name, None, 1000)["receipts"]
    assert [(each["txid"], each["status"], each["reason"], each["result"], each["height"]) for each in receipts] == [
        (hash_hex(each.txid), each.status, each.reason, json.loads(each.result), each.height)
        for each in replay.storage.receipts(None, 1000)
    ]
    for receipt in receipts[:: len(receipts) // 3 + 1]:
        assert call("getappreceipt", name, receipt["txid"]) == receipt
    return len(receipts)
