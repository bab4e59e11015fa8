"""Block propagation: how long a block takes through four nodes in a line, and what it costs on each link.

    python bench/propagation.py [--transfers N] [--pending N] [--lag MS] [--bandwidth BYTES] [--rounds N]
                                [--against CHECKOUT]

The time runs from the submission at the first node until the last node has the block as its durable tip. Each round
has two blocks: one whose transfers are in every mempool, and one whose transfers are in none.

--pending first puts this many other transfers into every mempool. --lag and --bandwidth slow each direction of every
link, using a devnet's relay. --against names another checkout with its C core built, which runs in alternating rounds.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import tempfile
import time
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from statistics import median
from typing import NamedTuple

from chains import BALANCE, Account, Chain, accounts, network
from support.daemons import async_wait_until, run_node
from support.peer import TransferSender

from pychain.chain.spec import ChainSpec, parse_spec
from pychain.client import Client, endpoint_of
from pychain.devnet.control import RelayProcess, set_links
from pychain.devnet.links import IDEAL, Link, Quality

NODES = 4
HERE = Path(__file__).resolve().parent.parent
FILL_TIMEOUT_S = 900
"""Each transfer is checked by all nodes, which share this machine's cores."""
PENDING_PER_ACCOUNT = 50


class Propagation(NamedTuple):
    """The seconds until the last node had a block, its size, and the bytes on each link in both directions."""

    seconds: float
    size: int
    link_bytes: list[int]


class Cluster:
    """Four nodes, each connected to the one before."""

    def __init__(self, checkout: Path, directory: Path, toml: str, quality: Quality) -> None:
        self.checkout = checkout
        self._quality = quality
        self._directory = directory
        self._network = directory / "network.toml"
        self._network.write_text(toml, encoding="utf-8")
        self.chain = Chain(parse_spec(toml))
        self.clients: list[Client] = []
        self.p2p_ports: list[int] = []

    async def start(self, stack: AsyncExitStack) -> None:
        if self._quality != IDEAL:
            relay = RelayProcess.start(self._directory)
            stack.push_async_callback(relay.stop)
            await relay.ready(self._directory)
        for number in range(NODES):
            datadir = self._directory / f"node{number}"
            node = stack.enter_context(run_node(datadir, self._network, variables={"PYTHONPATH": str(self.checkout)}))
            self.clients.append(await stack.enter_async_context(Client(endpoint_of(datadir))))
            self.p2p_ports.append(node.p2p)

    async def connect(self) -> None:
        """Connect each node to the one before."""
        for number, client in enumerate(self.clients[1:]):
            address = f"127.0.0.1:{self.p2p_ports[number]}"
            if self._quality != IDEAL:
                link = Link(number, number + 1, address).with_quality(self._quality, self._quality)
                address = (await set_links(self._directory, [link]))[-1].dialled
            await client.call("addnode", address, "add")
            await async_wait_until(partial(_has_peer, client), "the nodes did not connect")

    async def broadcast(self, raws: list[bytes], others: int) -> None:
        """Send transfers to the first node, and wait until every mempool has them in addition to `others` transfers."""
        for raw in raws:
            await self.clients[0].call("sendrawtransaction", raw.hex())
        await self.wait_for_mempools(others + len(raws))

    async def wait_for_mempools(self, count: int) -> None:
        for client in self.clients:
            await async_wait_until(partial(_has_pending, client, count), "the mempools did not fill", FILL_TIMEOUT_S)
        await asyncio.sleep(1)

    async def propagate(self, raws: list[bytes]) -> Propagation:
        """Submit a block of these transfers at the first node, and wait for the last."""
        block = self.chain.extend(raws)
        before = await self._traffic()
        last = asyncio.create_task(self.clients[-1].call("waitforblock", self.chain.tip.hash[::-1].hex()))
        await asyncio.sleep(0.2)
        begin = time.perf_counter()
        submitted = asyncio.create_task(self.clients[0].call("submitblock", block.hex()))
        await last
        seconds = time.perf_counter() - begin
        assert await submitted is None
        await asyncio.sleep(0.3)
        return Propagation(
            seconds, len(block), [now - then for now, then in zip(await self._traffic(), before, strict=True)]
        )

    async def _traffic(self) -> list[int]:
        """Returns the bytes that each node has exchanged with the node before it."""
        link_bytes = []
        for client in self.clients[1:]:
            (peer,) = [peer for peer in await client.call("getpeerinfo") if not peer["inbound"]]
            link_bytes.append(peer["bytessent"] + peer["bytesrecv"])
        return link_bytes


async def _has_peer(client: Client) -> bool:
    return any(not peer["inbound"] for peer in await client.call("getpeerinfo"))


async def _has_pending(client: Client, count: int) -> bool:
    return bool((await client.call("getmempoolinfo"))["size"] >= count)


async def fill_mempools(cluster: Cluster, spec: ChainSpec, payers: list[Account]) -> int:
    """Fill every mempool with transfers that stay pending. Returns their number.

    The nodes are not connected yet, so each gets the transfers from a peer in this process.
    """
    raws = [payer.pay(spec.genesis_hash, payers[0].key) for _ in range(PENDING_PER_ACCOUNT) for payer in payers]
    senders = []
    for port in cluster.p2p_ports:
        loop = asyncio.get_running_loop()
        _, sender = await loop.create_connection(lambda: TransferSender(spec, raws), "127.0.0.1", port)
        await sender.is_ready.wait()
        sender.announce()
        senders.append(sender)
    await cluster.wait_for_mempools(len(raws))
    for sender in senders:
        sender.close()
    return len(raws)


async def measure(checkouts: list[Path], transfers: int, pending: int, rounds: int, quality: Quality) -> None:
    payers, others = accounts(transfers), accounts(transfers + pending // PENDING_PER_ACCOUNT)[transfers:]
    toml = network([(payer.key, BALANCE) for payer in (*payers, *others)])
    async with AsyncExitStack() as stack:
        clusters = []
        for checkout in checkouts:
            directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            clusters.append(Cluster(checkout, directory, toml, quality))
            await clusters[-1].start(stack)
        spec = clusters[0].chain.spec
        filled = 0
        for cluster in clusters:
            filled = await fill_mempools(cluster, spec, others) if others else 0
            await cluster.connect()
        results: dict[tuple[str, str], list[Propagation]] = {}
        for number in range(rounds + 1):
            known, unknown = ([payer.pay(spec.genesis_hash, payers[0].key) for payer in payers] for _ in range(2))
            for cluster in clusters:
                await cluster.broadcast(known, filled)
                for case, raws in (("in every mempool", known), ("in no mempool", unknown)):
                    measured = await cluster.propagate(raws)
                    if number:  # the first round lets the nodes choose which peers push blocks
                        results.setdefault((cluster.checkout.name, case), []).append(measured)
    for (name, case), rows in results.items():
        times = sorted(row.seconds * 1000 for row in rows)
        worst = max(max(row.link_bytes) / row.size for row in rows)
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
    print(f"load {os.getloadavg()[0]:.1f} on {os.cpu_count()} cores")
    checkouts = [HERE] if options.against is None else [HERE, options.against.resolve()]
    quality = Quality(lag_ms=options.lag, bandwidth=options.bandwidth)
    asyncio.run(measure(checkouts, options.transfers, options.pending, options.rounds, quality))


if __name__ == "__main__":
    main()
