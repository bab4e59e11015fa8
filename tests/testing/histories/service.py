"""A correct service for drawn histories. It credits deposits at their third confirmation, and pays each order once.

    python service.py DATABASE SHOP_ADDRESS [BUG]

It prints what it meets, so that tests have evidence that does not come from the history itself.
"""

import json
import os
import signal
import sqlite3
import sys
import time
from base64 import b64encode
from itertools import count
from urllib.request import Request, urlopen

from pychain.chain.address import decode_address, encode_address
from pychain.chain.spec import packaged_spec
from pychain.wallet.keys import dev_key
from pychain.wallet.payment import Payment, sign_transfer

CONFIRMATIONS = 3
POLL_S = 0.05
SPEC, HOT_KEY = packaged_spec("dev"), dev_key(1)
HOT_ADDRESS = encode_address(SPEC.hrp, HOT_KEY.public_key)
HEADERS = {"Authorization": "Basic " + b64encode(os.environ["PYCHAIN_NODE_LOGIN"].encode()).decode()}
IDS = count()


class RefusedError(Exception):
    pass


def call(method, *params):
    request = {"jsonrpc": "2.0", "id": next(IDS), "method": method, "params": params}
    with urlopen(Request(os.environ["PYCHAIN_NODE_URL"] + "/rpc", json.dumps(request).encode(), HEADERS)) as response:
        answer = json.load(response)
    assert answer["id"] == request["id"]
    if answer.get("error"):
        raise RefusedError(answer["error"]["message"])
    return answer["result"]


def read_blocks(database, shop, bug):
    (height,) = database.execute("SELECT height FROM progress").fetchone()
    for next_height in range(height + 1, call("getblockcount") - CONFIRMATIONS + 2):
        block = call("getblock", call("getblockhash", next_height), 2)
        if block["confirmations"] < CONFIRMATIONS:
            return
        if bug == "slow":
            time.sleep(0.05)
        with database:
            for each in block["tx"][1:]:
                if each["recipient"] == shop:
                    database.execute("INSERT INTO deposits VALUES (?, ?)", (each["txid"], each["amount"]))
                database.execute("UPDATE orders SET is_paid = 1 WHERE raw = ?", (each["hex"],))
            database.execute("UPDATE progress SET height = ?", (next_height,))


def pay_orders(database, bug):
    """An order's id is its sequence, so sending it again cannot pay twice."""
    orders = database.execute("SELECT id, address, amount, raw FROM orders WHERE NOT is_paid ORDER BY id").fetchall()
    known = call("getaccount", HOT_ADDRESS)["pending_sequence"] if orders else 0
    for sequence, address, amount, stored in orders:
        payment = Payment(decode_address(SPEC.hrp, address), amount, 1_000, f"order {sequence}".encode())
        raw = stored or sign_transfer(HOT_KEY, SPEC.genesis_hash, sequence, payment).raw.hex()
        if stored is None:
            with database:
                database.execute("UPDATE orders SET raw = ? WHERE id = ?", (raw, sequence))
        elif bug == "sends once":
            continue
        if sequence >= known:
            call("sendrawtransaction", raw)


def end(*_):
    print("got SIGTERM")
    os._exit(0)  # SystemExit would be ignored inside a finaliser


def main(path, shop, bug=""):
    print("started")
    signal.signal(signal.SIGTERM, end)
    database = sqlite3.connect(path, timeout=30)
    database.execute("PRAGMA synchronous = OFF")  # a kill loses nothing that was written
    while True:
        began_s = time.monotonic()
        try:
            read_blocks(database, shop, bug)
            pay_orders(database, bug)
        except Exception as error:
            print(f"met {type(error).__name__}: {error}")
            if bug == "exits":
                sys.exit(3)
        time.sleep(max(0, POLL_S - (time.monotonic() - began_s)))


if __name__ == "__main__":
    main(*sys.argv[1:])
