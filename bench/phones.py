"""The CPU time of a node and its application for a class of phones.

    python bench/phones.py [--against PYTHON] [--only reads vote] [--rounds N]

`reads`: after each block, 300 phones at once read one table and the names, on open connections without TLS.
`vote`: 1,000 phones have the ballot's page open over TLS, and each sends one call within a minute. The phones are
scripts that send the requests of the explorer's page, so this is not compared with another installation's pages.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import re
import resource
import socket
import ssl
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import uvloop
from support.daemons import Daemon, pychain_command, run_node, wait_until
from support.processes import children, exact_cpu_seconds
from support.rounds import Results, compare

from pychain.apps.calls import encode_call
from pychain.chain.address import encode_address
from pychain.chain.transaction import signing_message, transfer_body
from pychain.wallet.derivation import account_key
from pychain.wallet.keys import PrivateKey
from pychain.wallet.mnemonic import mnemonic_of, seed_of

BALLOT = Path(__file__).resolve().parents[1] / "examples/ballot/ballot.py"
READING_PHONES, READ_BLOCKS = 300, 5
VOTING_PHONES, VOTE_S, BLOCK_S = 1_000, 60, 10
POLL_S = 30  # as CROWDED_POLL_S in the explorer's page.js
PARALLEL_LOGINS = 25
CREATE_AN_EASY_NETWORK = (
    "import pychain.cli, pychain.daemon.new_network as n; n.measure_hash_rate = lambda: 100; pychain.cli.begin()"
)
TABLES = ("polls", "may_vote", "counts")


class Side(NamedTuple):
    name: str
    python: str


class Phone:
    """A browser with a named account. `statuses` counts the HTTP statuses that it gets."""

    def __init__(self, key: PrivateKey, port: int, tls: ssl.SSLContext | None, statuses: Counter[int]) -> None:
        self.key, self.address = key, ""
        self._port, self._tls, self._statuses = port, tls, statuses
        self._cookie = ""
        self._idle: list[tuple[asyncio.StreamReader, asyncio.StreamWriter]] = []
        self._cache: dict[str, tuple[str, bytes]] = {}
        self._changes = 0  # the blocks that were not empty
        self._shown: dict[str, object] = {}  # for each resource of the page, the state in which it was read
        self._refreshing = asyncio.Lock()

    async def _send(self, path: str, body: Any = None) -> tuple[asyncio.StreamReader, asyncio.StreamWriter, str]:
        """Send a request, on a new connection if no idle one is still open. Returns it with the answer's head."""
        data = b"" if body is None else json.dumps(body).encode()
        tag = f"If-None-Match: {self._cache[path][0]}\r\n" if path in self._cache else ""
        request = (
            f"{'GET' if body is None else 'POST'} {path} HTTP/1.1\r\nHost: 127.0.0.1:{self._port}\r\n{tag}"
            f"Authorization: Pychain\r\nCookie: {self._cookie}\r\n"
            f"Content-Type: application/json\r\nContent-Length: {len(data)}\r\n\r\n"
        )
        while True:
            is_new = not self._idle
            reader, writer = (
                await asyncio.open_connection("127.0.0.1", self._port, ssl=self._tls) if is_new else self._idle.pop()
            )
            try:
                writer.write(request.encode() + data)
                return reader, writer, (await reader.readuntil(b"\r\n\r\n")).decode()
            except (OSError, RuntimeError, asyncio.IncompleteReadError):
                if is_new:
                    raise

    async def request(self, path: str, body: Any = None) -> bytes:
        reader, writer, head = await self._send(path, body)
        status, length = int(head[9:12]), re.search(r"content-length: (\d+)", head)
        data = self._cache[path][1] if status == 304 else await reader.readexactly(int(length[1]) if length else 0)
        self._idle.append((reader, writer))
        self._statuses[status] += 1
        if cookie := re.search(r"set-cookie: ([^;]+)", head):
            self._cookie = cookie[1]
        if tag := re.search(r"etag: (\S+)", head):
            self._cache[path] = tag[1], data
        return data

    async def get(self, path: str) -> bytes:
        return await self.request(f"/api/v1/{path}")

    async def call(self, method: str, **params: Any) -> Any:
        answer = json.loads(await self.request("/web/rpc", {"id": 1, "method": method, "params": params}))
        assert not answer.get("error"), answer
        return answer["result"]

    async def log_in(self) -> None:
        login = json.loads(await self.request("/web/login"))
        self.address = encode_address(login["hrp"], self.key.public_key)
        signature = self.key.sign(b"pychain/login/v1" + bytes.fromhex(login["challenge"]))
        await self.request("/web/login", {"public_key": self.key.public_key.hex(), "signature": signature.hex()})

    async def send_call(self, action: str, **arguments: Any) -> str:
        """Send a call of the ballot as the JavaScript client does, and return its txid."""
        status = json.loads(await self.get("status"))
        await self.call("testappcall", name="ballot", sender=self.address, action=action, arguments=arguments)
        sequence = json.loads(await self.get(f"account/{self.address}"))["pending_sequence"]
        raw = sign_call(self.key, status["genesis"], sequence, action, arguments)
        sent = await self.call("sendnewtransaction", hex=raw, idempotency_key=os.urandom(16).hex(), refuse_dropped=True)
        return str(sent["txid"] if isinstance(sent, dict) else sent)

    async def show_page(self, txids: list[str]) -> None:
        """Keep the application's page up to date, with the receipts of `txids` while they are pending."""
        await asyncio.gather(self._follow_blocks(txids), self._poll())

    async def _follow_blocks(self, txids: list[str]) -> None:
        reader, _writer, _ = await self._send("/api/v1/events?types=tip,reorg")
        while True:
            await reader.readuntil(b"event: tip\ndata: ")
            if not json.loads(await reader.readline())["empty"]:
                self._changes += 1
                await asyncio.gather(self._refresh(), self._read_receipt(txids))

    async def _poll(self) -> None:
        # People open their pages at different times.
        await asyncio.sleep(POLL_S * self.key.public_key[0] / 256)
        while True:
            await asyncio.gather(self._refresh(), asyncio.sleep(POLL_S))

    async def _refresh(self) -> None:
        """Read the application's details, and then only the tables and receipts that can have changed."""
        async with self._refreshing:
            changes, details = self._changes, json.loads(await self.get("apps/ballot"))
            # While the application executes a block, its digest is older than the rows that a read then gets.
            table_state = details["digest"], None if details["state"] == "ready" else changes
            states: dict[str, object] = {f"tables/{table}": table_state for table in TABLES}
            states["receipts"] = changes
            outdated = [resource for resource, state in states.items() if self._shown.get(resource) != state]
            await asyncio.gather(*[self.get(f"apps/ballot/{resource}?limit=10") for resource in outdated])
            self._shown = states

    async def _read_receipt(self, txids: list[str]) -> None:
        if txids and json.loads(await self.get(f"apps/ballot/receipts/{txids[0]}")).get("status") == "done":
            txids.clear()


def sign_call(key: PrivateKey, genesis: str, sequence: int, action: str, arguments: dict[str, Any]) -> str:
    body = transfer_body(key.public_key, sequence, key.public_key, 0, 0, encode_call("ballot", action, arguments))
    return (body + key.sign(signing_message(bytes.fromhex(genesis)[::-1], body))).hex()


@contextmanager
def run_class(side: Side, directory: Path, count: int) -> Iterator[tuple[Daemon, int, list[PrivateKey]]]:
    """Run a closed network's node with the ballot. Yields it with its HTTPS port and the keys of `count` cards."""
    datadir = directory / "office"
    create = [side.python, "-Pc", CREATE_AN_EASY_NETWORK, "network", "create", "office", f"--datadir={datadir}"]
    subprocess.run(create, check=True, capture_output=True)
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    options = (f"--app={BALLOT}", "--web", "--no-api-open-reads", f"--api-tls-port={port}")
    with run_node(datadir, datadir / "spec.toml", *options, python=side.python) as node:
        link = ["network", "link", *[f"voter{number}" for number in range(count)], f"--url=https://127.0.0.1:{port}"]
        command = [*pychain_command(side.python, datadir / "spec.toml", datadir), *link]
        links = subprocess.run(command, check=True, capture_output=True, text=True).stdout
        wait_until(lambda: node.call("listapps")[0]["state"] == "ready", "the ballot did not start")
        secrets = map(bytes.fromhex, re.findall(r"#/key/(\w{32})", links))
        yield node, port, [account_key(seed_of(mnemonic_of(secret)), 0) for secret in secrets]


async def open_poll(node: Daemon, phones: list[Phone]) -> None:
    """Log in all phones, and let the first one open a poll in which all may vote."""
    for start in range(0, len(phones), PARALLEL_LOGINS):
        await asyncio.gather(*[phone.log_in() for phone in phones[start : start + PARALLEL_LOGINS]])
    calls: list[tuple[str, dict[str, Any]]] = [("open", {"poll": "lunch", "options": ["soup", "rice"]})]
    calls += [("admit", {"poll": "lunch", "voter": phone.address}) for phone in phones]
    genesis = node.call("getblockhash", 0)
    for sequence, (action, arguments) in enumerate(calls):
        node.call("sendrawtransaction", sign_call(phones[0].key, genesis, sequence, action, arguments))
    node.call("generatetoaddress", 1, phones[0].address)


def cpu_of(node: Daemon) -> float:
    return sum(map(exact_cpu_seconds, [node.process.pid, *children(node.process.pid)]))


def count_refusals(statuses: Counter[int]) -> int:
    return sum(count for status, count in statuses.items() if status >= 400)


def measure_reads(side: Side, directory: Path) -> Results:
    async def read_after_blocks(node: Daemon, keys: list[PrivateKey]) -> Results:
        statuses: Counter[int] = Counter()
        phones = [Phone(key, node.api, None, statuses) for key in keys]
        await open_poll(node, phones)
        used_s = 0.0
        for _ in range(READ_BLOCKS):
            node.call("generatetoaddress", 1, phones[0].address)
            before = cpu_of(node)
            for path in ("apps/ballot/tables/polls?limit=1000", "names"):
                await asyncio.gather(*[phone.get(path) for phone in phones])
            used_s += cpu_of(node) - before
        return {
            "one table and the names, CPU µs a phone": 1e6 * used_s / READ_BLOCKS / len(phones),
            "refused reads": count_refusals(statuses),
        }

    with run_class(side, directory, READING_PHONES) as (node, _, keys):
        return uvloop.run(read_after_blocks(node, keys))


def measure_vote(side: Side, directory: Path) -> Results:
    async def vote(node: Daemon, port: int, keys: list[PrivateKey]) -> Results:
        tls, statuses = ssl.create_default_context(cafile=node.datadir / "api.crt"), Counter[int]()
        tls.check_hostname = False
        phones = [Phone(key, port, tls, statuses) for key in keys]
        await open_poll(node, phones)
        pending: list[list[str]] = [[] for _ in phones]
        pages = [asyncio.create_task(phone.show_page(txids)) for phone, txids in zip(phones, pending, strict=True)]

        async def vote_in_turn(number: int) -> None:
            await asyncio.sleep(VOTE_S * number / len(phones))
            pending[number].append(await phones[number].send_call("vote", poll="lunch", option="soup"))

        async def mine() -> None:
            while not votes.done() or any(pending):
                await asyncio.sleep(BLOCK_S)
                await asyncio.to_thread(node.call, "generatetoaddress", 1, phones[0].address)
                for page in pages:
                    assert not page.done(), page.exception()

        began, before = time.monotonic(), cpu_of(node)
        votes = asyncio.gather(*map(vote_in_turn, range(len(phones))))
        await asyncio.gather(votes, mine())
        used_s, took_s = cpu_of(node) - before, time.monotonic() - began
        for page in pages:
            page.cancel()
        assert node.call("viewapp", "ballot", "result", {"poll": "lunch"})["result"] == {"soup": len(phones)}
        return {
            "CPU seconds": used_s,
            "seconds until all votes are shown": took_s,
            "cores": used_s / took_s,
            "refused requests": count_refusals(statuses),
        }

    with run_class(side, directory, VOTING_PHONES) as (node, port, keys):
        return uvloop.run(vote(node, port, keys))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--against", metavar="PYTHON")
    parser.add_argument("--only", nargs="+", choices=("reads", "vote"), default=["reads", "vote"])
    parser.add_argument("--rounds", type=int, default=3)
    arguments = parser.parse_args()
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    sides = [*([Side("earlier", arguments.against)] if arguments.against else []), Side("pychain", sys.executable)]
    if "reads" in arguments.only:
        compare(sides, measure_reads, arguments.rounds)
    if "vote" in arguments.only:
        compare(sides[-1:], measure_vote, arguments.rounds)


if __name__ == "__main__":
    main()
