"""Block propagation: how long a block takes through four nodes in a line, and what it costs on each link.

    python bench/propagation.py [--transfers N] [--pending N] [--lag MS] [--bandwidth BYTES] [--rounds N]
                                [--against CHECKOUT]

The nodes are real daemons on loopback. The time runs from the submission at the first to the new durable tip of the
last. Each round has two blocks: one whose transfers are in every mempool, and one whose transfers are in none.
`--pending` puts so many other transfers into every mempool before. `--lag` and `--bandwidth` slow all links, in bytes a
second and direction, through the relay of a devnet. `--against` is another checkout of this repository,
its core built in place; its nodes take their rounds in turn with those of this one.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from statistics import median
from typing import NamedTuple

from chains import BALANCE, Account, Chain, accounts, network
from mempool import Material, Sender

from pychain import native
from pychain.chain.spec import ChainSpec, parse_spec
from pychain.client import Client, endpoint_of
from pychain.devnet.control import RelayProcess, set_links
from pychain.devnet.links import IDEAL, Link, Quality
from pychain.devnet.processes import READY_FILE

NODES = 4
HERE = Path(__file__).resolve().parent.parent
POLL_S = 0.02
TIMEOUT_S = 120
FILL_TIMEOUT_S = 900
"""Each transfer is checked by all nodes, which share this machine's cores."""
PENDING_EACH = 50


class Measured(NamedTuple):
    """One block: seconds until the last node has it, its bytes, and the bytes on each link, in both directions."""

    took: float
    size: int
    links: list[int]


class Line:
    """Four nodes, each connected to the one before."""

    def __init__(self, checkout: Path, directory: Path, toml: str, quality: Quality) -> None:
        self.checkout = checkout
        self._quality = quality
        self._directory = directory
        self._network = directory / "network.toml"
        self._network.write_text(toml, encoding="utf-8")
        self.chain = Chain(parse_spec(toml))
        self.clients: list[Client] = []
        self.p2p: list[str] = []
        """Where each one listens."""
        self._processes: list[subprocess.Popen[bytes]] = []

    async def start(self, stack: AsyncExitStack) -> None:
        stack.callback(self._end)
        if self._quality != IDEAL:
            relay = RelayProcess.start(self._directory)
            stack.push_async_callback(relay.stop)
            await relay.ready(self._directory)
        for number in range(NODES):
            datadir = self._directory / f"node{number}"
            self._spawn(datadir)
            await until(partial(asyncio.to_thread, (datadir / READY_FILE).exists))
            self.clients.append(await stack.enter_async_context(Client(endpoint_of(datadir))))
            address = (await self.clients[-1].call("getnetworkinfo"))["localaddresses"][0]
            self.p2p.append(address if isinstance(address, str) else f"{address['address']}:{address['port']}")

    async def connect(self) -> None:
        """Connect each node to the one before."""
        for number, client in enumerate(self.clients[1:]):
            address = self.p2p[number]
            if self._quality != IDEAL:
                link = Link(number, number + 1, address).with_quality(self._quality, self._quality)
                address = (await set_links(self._directory, [link]))[-1].dialled
            await client.call("addnode", address, "add")
            await until(partial(_has_peer, client))

    def _spawn(self, datadir: Path) -> None:
        command = [sys.executable, "-m", "pychain", "node", "--network", str(self._network), "--datadir", str(datadir)]
        command += ["--listen", "127.0.0.1", "--no-live", "--p2p-port", "0", "--api-port", "0", "--connect-only"]
        with datadir.with_suffix(".log").open("wb") as log:
            self._processes.append(subprocess.Popen(command, cwd=self.checkout, stdout=log, stderr=log))

    def _end(self) -> None:
        for process in self._processes:
            process.terminate()
        for process in self._processes:
            process.wait()

    async def know(self, raws: list[bytes], others: int) -> None:
        """Put transfers into every mempool, which has `others` already."""
        for raw in raws:
            await self.clients[0].call("sendrawtransaction", raw.hex())
        await self.pooled(others + len(raws))

    async def pooled(self, count: int) -> None:
        for client in self.clients:
            await until(partial(_has_pending, client, count), FILL_TIMEOUT_S)
        await asyncio.sleep(1)

    async def spread(self, raws: list[bytes]) -> Measured:
        """Submit a block of these transfers at the first node, and wait for the last."""
        block = self.chain.extend(raws)
        before = await self._traffic()
        last = asyncio.create_task(self.clients[-1].call("waitforblock", self.chain.tip.hash[::-1].hex()))
        await asyncio.sleep(0.2)
        begin = time.perf_counter()
        submitted = asyncio.create_task(self.clients[0].call("submitblock", block.hex()))
        await last
        took = time.perf_counter() - begin
        assert await submitted is None
        await asyncio.sleep(0.3)
        return Measured(took, len(block), [now - then for now, then in zip(await self._traffic(), before, strict=True)])

    async def _traffic(self) -> list[int]:
        """Bytes on the link of each node to the one before it."""
        links = []
        for client in self.clients[1:]:
            (peer,) = [peer for peer in await client.call("getpeerinfo") if not peer["inbound"]]
            links.append(peer["bytessent"] + peer["bytesrecv"])
        return links


async def until(is_met: Callable[[], Awaitable[bool]], timeout_s: float = TIMEOUT_S) -> None:
    for _ in range(int(timeout_s / POLL_S)):
        if await is_met():
            return
        await asyncio.sleep(POLL_S)
    raise TimeoutError("the nodes take too long")


async def _has_peer(client: Client) -> bool:
    return any(not peer["inbound"] for peer in await client.call("getpeerinfo"))


async def _has_pending(client: Client, count: int) -> bool:
    return bool((await client.call("getmempoolinfo"))["size"] >= count)


async def fill(line: Line, spec: ChainSpec, payers: list[Account]) -> int:
    """Put the transfers that stay pending into every mempool. The nodes are not connected yet: each gets them from a
    peer of its own, which announces no more than the node remembers."""
    raws = [payer.pay(spec.genesis_hash, payers[0].key) for _ in range(PENDING_EACH) for payer in payers]
    made = Material(spec, Path(), raws, [native.sha256d(raw) for raw in raws])
    senders = []
    for address in line.p2p:
        host, _, port = address.rpartition(":")
        _, sender = await asyncio.get_running_loop().create_connection(lambda: Sender(made), host, int(port))
        await sender.is_ready.wait()
        sender.announce()
        senders.append(sender)
    await line.pooled(len(raws))
    for sender in senders:
        sender.close()
    return len(raws)


async def measure(checkouts: list[Path], transfers: int, pending: int, rounds: int, quality: Quality) -> None:
    payers, others = accounts(transfers), accounts(transfers + pending // PENDING_EACH)[transfers:]
    toml = network([(payer.key, BALANCE) for payer in (*payers, *others)])
    async with AsyncExitStack() as stack:
        lines = []
        for checkout in checkouts:
            directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            lines.append(Line(checkout, directory, toml, quality))
            await lines[-1].start(stack)
        spec = lines[0].chain.spec
        there = 0
        for line in lines:
            there = await fill(line, spec, others) if others else 0
            await line.connect()
        figures: dict[tuple[str, str], list[Measured]] = {}
        for number in range(rounds + 1):
            known, unknown = ([payer.pay(spec.genesis_hash, payers[0].key) for payer in payers] for _ in range(2))
            for line in lines:
                await line.know(known, there)
                for case, raws in (("in every mempool", known), ("in no mempool", unknown)):
                    measured = await line.spread(raws)
                    if number:  # the first one finds out which peers push blocks
                        figures.setdefault((line.checkout.name, case), []).append(measured)
    for (name, case), rows in figures.items():
        times = sorted(row.took * 1000 for row in rows)
        worst = max(max(row.links) / row.size for row in rows)
        print(
            f"{name}: {transfers:,} transfers {case}: {median(times):.0f} ms ({times[0]:.0f} to {times[-1]:.0f}),",
            end=" ",
        )
        print(f"at most {worst:.1%} of the block on a link")


def main() -> None:
    parser = argparse.ArgumentParser(description="How fast a block reaches the last of four nodes in a line.")
    parser.add_argument("--transfers", type=int, default=2_000)
    parser.add_argument("--pending", type=int, default=0)
    parser.add_argument("--lag", type=float, default=0, help="ms each way")
    parser.add_argument("--bandwidth", type=int, default=0, help="bytes a second")
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--against", type=Path)
    options = parser.parse_args()
    print(f"load found {os.getloadavg()[0]:.1f} on {os.cpu_count()} cores")
    checkouts = [HERE] if options.against is None else [HERE, options.against.resolve()]
    quality = Quality(lag_ms=options.lag, bandwidth=options.bandwidth)
    asyncio.run(measure(checkouts, options.transfers, options.pending, options.rounds, quality))


if __name__ == "__main__":
    main()
