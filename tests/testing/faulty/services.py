"""Services that run as processes and keep their state in a file. Each test starts this file as its program."""

import json
import os
import sys
import time
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from urllib.request import urlopen

from json_rpc import FAILURES, JsonRpc, received


def load(file):
    return json.loads(Path(file).read_text())


def store(file, state):
    Path(f"{file}.new").write_text(json.dumps(state))
    os.replace(f"{file}.new", file)


def forever(step):
    while True:
        with suppress(*FAILURES):
            step()
        time.sleep(0.05)


def index_deposits(rpc, file, buggy, address):
    """The bug: each start begins at the tip, so blocks that came while it was down are lost."""
    state = load(file)
    if buggy:
        state["height"] = None

    def step():
        final = rpc("getblockcount") - 1
        if state["height"] is None:
            state["height"] = max(0, final)
        while state["height"] < final:
            state["total"] += sum(received(rpc.block_at(state["height"] + 1), address).values())
            state["height"] += 1
        store(file, {**state, "is_up": True})

    forever(step)


def read_once(rpc, file, buggy, address):
    """Always has the bug that it reads each height only once."""
    state = load(file)

    def step():
        if state["height"] < rpc("getblockcount"):
            state["total"] += sum(received(rpc.block_at(state["height"] + 1), address).values())
            state["height"] += 1
        store(file, {**state, "is_up": True})

    forever(step)


def pay_out(rpc, file, buggy, *forms):
    """`forms` has the payment with the sequences 0 and 1. The bug: it stores its choice only after the call."""
    state = load(file)

    def step():
        if state["raw"] is None:
            state["raw"] = forms[len(rpc("getrawmempool"))]
            if not buggy:
                store(file, state)
        if not state["txid"]:
            state["txid"] = rpc("sendrawtransaction", state["raw"])
            store(file, state)

    forever(step)


def watch(rpc, file, buggy):
    """Records each of its starts, and polls as the other services do."""
    with open(file, "a") as starts:
        print("started", file=starts)
    forever(lambda: rpc("getblockcount"))


def serve_height(rpc, file, buggy, port):
    """Answers a request with the node's height. The bug: a crash leaves a marker that makes it answer -1."""
    is_blocked = buggy and os.path.exists(file)

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            Path(file).touch()
            height = rpc("getblockcount")
            os.unlink(file)
            self.send_response(200)
            self.end_headers()
            self.wfile.write(b"%d" % (-1 if is_blocked else height))

    time.sleep(0.3)
    HTTPServer(("127.0.0.1", int(port)), Handler).serve_forever()


def serve_broken(rpc, file, buggy, port, symptom):
    """Answers a request with the node's height, and refuses a second request for `/once`.

    It passes an error on by `symptom`, which is `500` or `close`. The bug: it then does so for ever.
    """

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            is_broken = buggy and os.path.exists(file)
            if self.path.startswith("/once") and os.path.exists(f"{file}.once"):
                self.send_error(409)
                return
            Path(file).touch()
            Path(f"{file}.once").touch()
            with suppress(*FAILURES):
                if not is_broken:
                    height = rpc("getblockcount")
                    os.unlink(file)
                    self.send_response(200)
                    self.end_headers()
                    self.wfile.write(b"%d" % height)
                    return
            if symptom == "500":
                self.send_error(500)

    HTTPServer(("127.0.0.1", int(port)), Handler).serve_forever()


def command(service, file, buggy, *arguments):
    return [sys.executable, __file__, service.__name__, file, int(buggy), *arguments]


def test_indexer(node, buggy, tmp_path):
    shop, file = node.wallet("shop"), tmp_path / "state"
    store(file, {"height": 0, "total": 0, "is_up": False})
    node.start_program(command(index_deposits, file, buggy, shop.address))
    node.wait(lambda: load(file)["is_up"])
    node.wallet(0).send(shop, 500)
    node.mine(2)
    node.wait(lambda: load(file)["height"] == 1)
    assert load(file)["total"] == 500


def test_payout_beside_a_watcher(node, buggy, tmp_path):
    ann, file, starts = node.wallet("ann"), tmp_path / "state", tmp_path / "starts"
    store(file, {"raw": None, "txid": None})
    node.start_program(command(watch, starts, buggy))
    node.start_program(command(pay_out, file, buggy, *(node.wallet(1).sign(ann, 500, sequence=n) for n in (0, 1))))
    node.wait(lambda: load(file)["txid"] and starts.exists() and starts.read_text())
    node.mine()
    assert ann.balance() == 500
    assert starts.read_text() == "started\n", "only the caller may crash"


def test_server(node, buggy, tmp_path):
    port = int(os.environ["RESERVED_PORT"])
    node.start_program(command(serve_height, tmp_path / "busy", buggy, port), port=port)
    node.mine()
    answers = []
    node.wait(lambda: answers.append(urlopen(f"http://127.0.0.1:{port}").read()) or answers)
    assert answers[-1] == b"1"


if __name__ == "__main__":
    name, file, buggy, *arguments = sys.argv[1:]
    rpc = JsonRpc(os.environ["PYCHAIN_NODE_URL"], os.environ["PYCHAIN_NODE_LOGIN"])
    globals()[name](rpc, file, buggy == "1", *arguments)
