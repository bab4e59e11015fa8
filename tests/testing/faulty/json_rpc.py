"""A client without retries, as a program in another language would have it."""

import json
from base64 import b64encode
from http.client import HTTPException
from urllib.error import HTTPError
from urllib.request import Request, urlopen


class NodeError(Exception):
    pass


FAILURES = (OSError, HTTPException, ValueError, NodeError)


class JsonRpc:
    def __init__(self, url, login):
        self.url = f"{url}/rpc"
        self.headers = {"Authorization": f"Basic {b64encode(login.encode()).decode()}"}

    def __call__(self, method, *params):
        body = json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": params}).encode()
        try:
            response = urlopen(Request(self.url, body, self.headers), timeout=30)
        except HTTPError as error:
            response = error
        with response:
            answer = json.load(response)
        if answer.get("error"):
            raise NodeError(answer["error"]["message"])
        return answer["result"]

    def block_at(self, height):
        return self("getblock", self("getblockhash", height), 2)


def received(block, address):
    """Returns the amounts that a block pays to an address, by txid."""
    return {each["txid"]: each["amount"] for each in block["tx"][1:] if each["recipient"] == address}
