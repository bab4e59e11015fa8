"""js-libp2p and go-libp2p as members of one DHT with ours, in both directions."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from pathlib import Path

import pytest

from pychain.chain.spec import packaged_spec
from pychain.libp2p.kademlia import key_of
from pychain.libp2p.limits import MAX_PROVIDERS
from pychain.libp2p.multiaddr import Multiaddr
from pychain.libp2p_host import Dht, Host
from pychain.node.libp2p.dht import PROTOCOL, network_name
from tests.api.node import ApiNode
from tests.libp2p.foreign import DISCOVERING, GO, Foreign, Stack, case
from tests.support.programs import INSTALL_TIMEOUT_S
from tests.support.waiting import async_wait_until

THEIRS, OURS = b"provided by them", b"provided by us"
ATTEMPTS, RETRY_S = 60, 0.5

pytestmark = pytest.mark.timeout(INSTALL_TIMEOUT_S)


async def ask(program: Foreign, answer: str, *words: object) -> list[str]:
    """Sends a command in a thread, because the program needs our host to respond meanwhile."""
    return await asyncio.to_thread(program.ask, answer, *words)


async def addresses_found(program: Foreign, peer: object) -> list[str]:
    """Let a program search for a peer until it finds it.

    A first search may fail, because a program that has just started can announce its DHT protocol late, and because it
    adds a peer to its routing table only after a probe.
    """
    for _ in range(ATTEMPTS - 1):
        try:
            return await ask(program, "found", "find", peer)
        except AssertionError as error:
            if "not found" not in str(error).lower():
                raise
        await asyncio.sleep(RETRY_S)
    return await ask(program, "found", "find", peer)


@pytest.fixture(params=[case(stack) for stack in DISCOVERING])
def two(request: pytest.FixtureRequest) -> Iterator[tuple[Foreign, Foreign]]:
    """Two programs of one stack that do not know each other."""
    stack: Stack = request.param
    with stack.start() as one, stack.start() as other:
        yield one, other


def test_peers_and_providers_are_found_in_both_directions(two: tuple[Foreign, Foreign]) -> None:
    one, other = two
    address = Multiaddr.parse(other.address.partition("/p2p/")[0])

    async def meet() -> None:
        async with Host() as host:
            dht = Dht(host, PROTOCOL)
            await host.listen()
            first, second = await host.connect(one.address), await host.connect(other.address)
            assert str(address) in await addresses_found(one, second)  # they know only us, and find each other
            dht.provide(OURS)
            while host.peer_id not in await ask(one, "providers", "providers", key_of(OURS).hex()):
                pass
            await ask(one, "provided", "provide", key_of(THEIRS).hex())
            while first not in await ask(other, "providers", "providers", key_of(THEIRS).hex()):
                pass
            assert first in [each.peer for each in await dht.find_providers(THEIRS)]
        async with Host() as newcomer:
            dht = Dht(newcomer, PROTOCOL)
            await newcomer.connect(one.address)
            found = await async_wait_until(lambda: dht.find_peer(second))
            assert [address in contact.addresses for contact in found] == [True]

    asyncio.run(meet())


@pytest.mark.parametrize("stack", [case(GO)])
def test_answer_with_thousands_of_providers_is_used(stack: Stack) -> None:
    async def search(program: Foreign) -> int:
        async with Host() as host:
            dht = Dht(host, PROTOCOL)
            await host.connect(program.address)
            return len(await dht.find_providers(THEIRS))

    with stack.start() as program:
        program.ask("crowd", "crowd", key_of(THEIRS).hex(), 5000)
        assert asyncio.run(search(program)) == MAX_PROVIDERS


def test_nodes_find_each_other_through_a_bootstrap_peer(two: tuple[Foreign, Foreign], tmp_path: Path) -> None:
    bootstrap, _ = two
    nodes = key_of(network_name(packaged_spec("dev").genesis_hash).encode()).hex()
    with ApiNode(tmp_path / "one", bootstrap=[bootstrap.address]) as one:
        first = one.call("getnetworkinfo")["node_id"]
        one.process.until(lambda: first in bootstrap.ask("providers", "providers", nodes))
        with ApiNode(tmp_path / "other", bootstrap=[bootstrap.address]) as other:
            other.process.until(lambda: any(peer["state"] == "ready" for peer in other.call("getpeerinfo")))
            assert first in {peer.get("peerid") for peer in other.call("getpeerinfo")}
