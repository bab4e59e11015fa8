"""The API: calls per second over keep-alive HTTP, and how fast thousands of listeners receive a new tip.

    python bench/api.py [--rounds N] [--seconds S] [--listeners N] [--only calls|events]

`calls` sends `getblockcount` with a password from `wrk` (Debian's package) over 16 connections. In alternating rounds
wrk also calls a bare uvloop server that sends a fixed response, which shows the limit of this machine.

`events` opens connections to /api/v1/events. Its time runs from the submission of a solved block until the last
listener has read the new tip, so it includes the commit.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import re
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import NamedTuple, cast
from urllib.parse import urlsplit

import uvloop
from support.daemons import Daemon, run_node
from support.processes import cpu_seconds

from pychain.chain.spec import packaged_spec
from pychain.daemon.rlimit import raise_descriptor_limit
from pychain.devnet.keys import node_address

CONNECTIONS = 16
CALL = '{"jsonrpc":"2.0","id":1,"method":"getblockcount"}'
RESPONSE = (
    b"HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: 35\r\n\r\n"
    b'{"jsonrpc":"2.0","result":1,"id":1}'
)
CONNECTING_AT_ONCE = 200
"""The number of listeners that connect at the same time."""
TIMEOUT_S = 60.0


class WrkResult(NamedTuple):
    """The result of wrk: responses per second, and the server's CPU microseconds for each."""

    rate: float
    cpu_us: float


# --- calls


def run_wrk(script: Path, url: str, seconds: float, pid: int) -> WrkResult:
    """Call the server with process id `pid` as fast as it answers, for `seconds`."""
    before = cpu_seconds(pid)
    command = ["wrk", "-t1", f"-c{CONNECTIONS}", f"-d{seconds:g}s", f"-s{script}", url]
    output = subprocess.run(command, check=True, capture_output=True, text=True).stdout
    used = cpu_seconds(pid) - before
    requests, rate = re.search(r"(\d+) requests in", output), re.search(r"Requests/sec:\s*([\d.]+)", output)
    assert requests is not None
    assert rate is not None
    assert "Non-2xx" not in output, output
    return WrkResult(float(rate[1]), used / int(requests[1]) * 1e6)


def write_wrk_script(directory: Path, authorization: str, body: str = CALL) -> Path:
    """Write the Lua script that defines wrk's request, and return its path."""
    script = directory / "call.lua"
    script.write_text(
        f"wrk.method = 'POST'\nwrk.body = '{body}'\nwrk.headers['Content-Type'] = 'application/json'\n"
        f"wrk.headers['Authorization'] = '{authorization}'\n"
    )
    return script


class Responder(asyncio.Protocol):
    """A server that answers every read with `RESPONSE`."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        self.transport.write(RESPONSE)


async def respond() -> None:
    """Serve on a free port, which is printed, until killed."""
    server = await asyncio.get_running_loop().create_server(Responder, "127.0.0.1", 0)
    print(server.sockets[0].getsockname()[1], flush=True)
    await server.serve_forever()


def measure_calls(node: Daemon, directory: Path, rounds: int, seconds: float) -> None:
    script = write_wrk_script(directory, node.login)
    bare = subprocess.Popen([sys.executable, __file__, "--respond"], stdout=subprocess.PIPE, text=True)
    try:
        assert bare.stdout is not None
        url = f"http://127.0.0.1:{int(bare.stdout.readline())}/"
        measured = []
        for _ in range(rounds):
            measured.append(
                (
                    run_wrk(script, url, seconds, bare.pid),
                    run_wrk(script, f"{node.url}/rpc", seconds, node.process.pid),
                )
            )
    finally:
        bare.kill()
    responder, served = (median_result([pair[each] for pair in measured]) for each in (0, 1))
    ratio = statistics.median(pair[1].rate / pair[0].rate for pair in measured)
    print(f"getblockcount over {CONNECTIONS} connections, {rounds} rounds of {seconds:g} s each:")
    print(f"  node       {served.rate:9,.0f} a second, {served.cpu_us:5.1f} us of CPU each")
    print(f"  responder  {responder.rate:9,.0f} a second, {responder.cpu_us:5.1f} us of CPU each")
    print(f"  ratio      {ratio:9.2f} (median of the rounds)")


def median_result(loads: list[WrkResult]) -> WrkResult:
    return WrkResult(statistics.median(load.rate for load in loads), statistics.median(load.cpu_us for load in loads))


# --- events


class Listener(asyncio.Protocol):
    """Reads an event stream. `opened` is done once it is open, and `received` gets the arrival time of the tip."""

    def __init__(self) -> None:
        self.opened: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.received: asyncio.Future[float] = asyncio.get_running_loop().create_future()
        self._wanted = b""
        self._tail = b""

    def expect(self, block_hash: bytes) -> None:
        self.received = asyncio.get_running_loop().create_future()
        self._wanted = block_hash

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self.transport.write(b"GET /api/v1/events?types=tip HTTP/1.1\r\nhost: 127.0.0.1\r\n\r\n")

    def data_received(self, data: bytes) -> None:
        self._tail = (self._tail + data)[-4096:]
        if not self.opened.done() and b"\n\n" in self._tail:
            self.opened.set_result(None)
        if self._wanted and self._wanted in self._tail and not self.received.done():
            self.received.set_result(time.perf_counter())


async def listen(url: str, count: int) -> list[Listener]:
    loop, parts = asyncio.get_running_loop(), urlsplit(url)
    listeners: list[Listener] = []
    for first in range(0, count, CONNECTING_AT_ONCE):
        batch_size = min(CONNECTING_AT_ONCE, count - first)
        opened = await asyncio.gather(
            *(loop.create_connection(Listener, parts.hostname, parts.port) for _ in range(batch_size))
        )
        listeners += [listener for _, listener in opened]
        await asyncio.gather(*(listener.opened for listener in listeners[-batch_size:]))
    return listeners


async def measure_events(node: Daemon, rounds: int, count: int) -> None:
    address = node_address(packaged_spec("dev"), 0)
    listeners = await listen(node.url, count)
    times = []
    for _ in range(rounds):
        block = node.call("generateblock", address, [], False)
        for listener in listeners:
            listener.expect(block["hash"].encode())
        begin = time.perf_counter()
        assert await asyncio.to_thread(node.call, "submitblock", block["hex"]) is None
        async with asyncio.timeout(TIMEOUT_S):
            await asyncio.gather(*(listener.received for listener in listeners))
        times.append(max(listener.received.result() for listener in listeners) - begin)
    for listener in listeners:
        listener.transport.abort()
    print(f"a new tip to {count:,} listeners, {rounds} rounds:")
    print(f"  the last has it after {statistics.median(times):.3f} s (median; {min(times):.3f} to {max(times):.3f})")
    print(f"  callbacks that held the node's loop for more than 20 ms: {count_loop_stalls(node)}")


def count_loop_stalls(node: Daemon) -> int:
    """Returns how often the node's event loop has been over 20 ms late since its start."""
    text = node.request("/metrics").decode()
    counts = {bound: float(count) for bound, count in re.findall(r'loop_lag_seconds_bucket{le="(.+?)"} (\S+)', text)}
    return round(counts["+Inf"] - counts["0.02"])


def measure(arguments: argparse.Namespace) -> None:
    raise_descriptor_limit()
    with tempfile.TemporaryDirectory() as directory, run_node(Path(directory), "dev") as node:
        if arguments.only != "events":
            measure_calls(node, Path(directory), arguments.rounds, arguments.seconds)
        if arguments.only != "calls":
            uvloop.run(measure_events(node, arguments.rounds, arguments.listeners))


def main() -> None:
    parser = argparse.ArgumentParser(description="Calls per second, and how fast listeners receive a new tip.")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=3)
    parser.add_argument("--listeners", type=int, default=5_000)
    parser.add_argument("--only", choices=["calls", "events"])
    parser.add_argument("--respond", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if arguments.only != "events" and arguments.seconds % 1:
        parser.error(f"--seconds is {arguments.seconds:g}, but wrk needs a whole number")
    if arguments.respond:
        uvloop.run(respond())
        return
    print(f"load {os.getloadavg()[0]:.1f} on {os.cpu_count()} cores")
    measure(arguments)


if __name__ == "__main__":
    main()
