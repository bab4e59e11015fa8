"""The effect of partitions, lag and healing on the list of links, and the relay on real sockets."""

from __future__ import annotations

import asyncio
import socket
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from itertools import combinations
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pychain.devnet import links as wiring
from pychain.devnet import relay as relay_module
from pychain.devnet.control import RelayProcess, set_links
from pychain.devnet.errors import DevnetError, WrongNodesError
from pychain.devnet.links import Link, Quality
from pychain.devnet.relay import Relay

# --- as data

partitions = st.integers(1, 8).flatmap(
    lambda count: st.tuples(st.just(count), st.lists(st.integers(0, 3), min_size=count, max_size=count))
)


def full(count: int) -> list[Link]:
    return [Link(one, other, "127.0.0.1:1", lag_ms=7) for one, other in combinations(range(count), 2)]


@given(drawn=partitions)
def test_partition_cuts_exactly_the_links_between_groups(drawn: tuple[int, list[int]]) -> None:
    count, sides = drawn
    named = [[index for index in range(count) if sides[index] == side] for side in range(3)]
    groups = wiring.complete_groups(named, count)
    assert sorted(index for group in groups for index in group) == list(range(count))
    after = wiring.partition(full(count), groups)
    assert all(link.cut == (sides[link.one] != sides[link.other]) for link in after)
    assert all(link.lag_ms == 7 for link in after)
    assert {frozenset(group) for group in wiring.reachable(after, count)} == {frozenset(group) for group in groups}
    assert wiring.partition(after, (tuple(range(count)),)) == full(count), "a second partition replaces the first"
    assert not any(link.cut or link.lag_ms for link in wiring.heal(after))


def test_unlisted_nodes_form_one_group() -> None:
    assert wiring.complete_groups([[2]], 4) == ((2,), (0, 1, 3))
    assert wiring.complete_groups([[0, 0, 1], []], 2) == ((0, 1),)


@pytest.mark.parametrize(
    ("groups", "message"),
    [
        ([[0, 1], [1, 2]], "node1 is in two groups"),
        ([[0, 3]], "there is no node3: there are node0 to node2"),
        ([[-1]], "there is no node-1"),
    ],
)
def test_invalid_groups_are_refused(groups: list[list[int]], message: str) -> None:
    with pytest.raises(WrongNodesError, match=message):
        wiring.complete_groups(groups, 3)


def test_lag_applies_to_all_links_or_to_selected_ones() -> None:
    links = [Link(0, 1, "x"), Link(0, 2, "x")]
    assert [link.lag_ms for link in wiring.shape(links, Quality(50, 5))] == [50, 50]
    kept, slowed = wiring.shape(links, Quality(50, 5), [(2, 0), (0, 2)])
    assert (kept, slowed.nodes, slowed.lag_ms, slowed.jitter_ms) == (links[0], (0, 2), 50, 5)
    (_, one_way) = wiring.shape(links, Quality(50, 5), [(2, 0)])
    assert (one_way.towards(0), one_way.towards(2)) == (Quality(50, 5), wiring.IDEAL)
    with pytest.raises(DevnetError, match="node1 and node2 have no link"):
        wiring.shape(links, Quality(50), [(1, 2)])
    for wrong in (-1, wiring.MAX_LAG_MS + 1, float("nan")):
        with pytest.raises(WrongNodesError, match="0 to 60,000 ms"):
            wiring.shape(links, Quality(wrong))


def test_link_faults_are_described_in_words() -> None:
    assert wiring.describe(full(3)[:0], 3) == []
    links = wiring.heal(full(4))
    assert wiring.describe(links, 4) == []
    assert wiring.describe(wiring.partition(links, ((0, 2), (1, 3))), 4) == ["apart: node0 node2 | node1 node3"]
    assert wiring.describe([Link(0, 1, "x", cut=True), Link(0, 2, "x"), Link(1, 2, "x")], 3) == ["cut: node0-node1"]
    assert wiring.describe(wiring.shape(links, Quality(20, 5)), 4) == ["lag: 20 to 25 ms each way on every link"]
    one = [*links[1:], *wiring.shape(links[:1], Quality(20))]
    assert wiring.describe(one, 4) == ["lag: 20 ms each way on node0-node1"]


# --- the relay

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class Listener:
    """The listening end of a link, which keeps the connections that it accepts."""

    def __init__(self) -> None:
        self.accepted: asyncio.Queue[Streams] = asyncio.Queue()
        self._writers: list[asyncio.StreamWriter] = []

    async def accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._writers.append(writer)
        await self.accepted.put((reader, writer))

    async def hang_up(self) -> None:
        for writer in self._writers:
            await drop(writer)


async def drop(writer: asyncio.StreamWriter) -> None:
    """Abort a connection and wait until it is closed."""
    writer.transport.abort()
    with suppress(ConnectionError):
        await writer.wait_closed()


@asynccontextmanager
async def linked(**faults: float | bool) -> AsyncIterator[tuple[Relay, Link, Listener]]:
    listener = Listener()
    async with await asyncio.start_server(listener.accept, "127.0.0.1", 0) as server:
        target = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        relay = Relay()
        await relay.set(Link(0, 1, target, **faults))  # type: ignore[arg-type]
        try:
            yield relay, relay.links[0], listener
        finally:
            relay.close()
            await listener.hang_up()


async def dial(link: Link) -> Streams:
    return await asyncio.open_connection("127.0.0.1", link.port)


async def is_closed(streams: Streams) -> bool:
    """Return True if the connection has ended, either by a reset or by the end of the stream."""
    try:
        return await streams[0].read() == b""
    except ConnectionError:
        return True
    finally:
        await drop(streams[1])


def run(test: Callable[[], Awaitable[None]]) -> None:
    async def bounded() -> None:
        async with asyncio.timeout(60):
            await test()

    asyncio.run(bounded())


@pytest.mark.parametrize("faults", [{}, {"lag_ms": 30.0}, {"lag_ms": 10.0, "jitter_ms": 30.0}])
def test_relay_forwards_bytes_and_end_of_stream_in_order(
    faults: dict[str, float], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(relay_module, "MAX_HELD_BYTES", 10_000)  # the sender is paused and resumed many times
    data = bytes(range(256)) * 2000

    async def test() -> None:
        async with linked(**faults) as (_, link, listener):
            reader, writer = await dial(link)
            writer.write(data)
            writer.write_eof()
            far_reader, far_writer = await listener.accepted.get()
            assert await far_reader.read() == data
            far_writer.write(data[::-1])
            far_writer.close()
            assert await reader.read() == data[::-1], "the one direction ended, the other one did not"
            writer.close()
            await writer.wait_closed()
            await far_writer.wait_closed()

    run(test)


def test_relay_delays_bytes_by_at_least_the_lag() -> None:
    async def test() -> None:
        async with linked(lag_ms=80) as (_, link, listener):
            loop = asyncio.get_running_loop()
            reader, writer = await dial(link)
            begin = loop.time()
            writer.write(b"ping")
            far_reader, far_writer = await listener.accepted.get()
            assert await far_reader.readexactly(4) == b"ping"
            assert loop.time() - begin >= 0.08
            far_writer.write(b"pong")
            assert await reader.readexactly(4) == b"pong"
            assert loop.time() - begin >= 0.16
            await drop(writer)
            assert await far_reader.read() == b""

    run(test)


def test_cut_link_resets_open_and_new_connections_until_restored() -> None:
    async def test() -> None:
        async with linked() as (relay, link, listener):
            first = await dial(link)
            first[1].write(b"x")
            standing = await listener.accepted.get()
            assert await standing[0].readexactly(1) == b"x"
            await relay.set(Link(0, 1, link.target, cut=True))
            assert await is_closed(first)
            assert await is_closed(standing)
            assert await is_closed(await dial(link))
            assert listener.accepted.empty()
            await relay.set(Link(0, 1, link.target))
            assert relay.links == [link], "it kept its port"
            again = await dial(link)
            again[1].write(b"y")
            beyond = await listener.accepted.get()
            assert await beyond[0].readexactly(1) == b"y"
            await drop(again[1])
            assert await is_closed(beyond), "closing one end closes the other"

    run(test)


def test_delayed_bytes_arrive_after_the_sender_closes() -> None:
    async def test() -> None:
        async with linked(lag_ms=50) as (_, link, listener):
            _, writer = await dial(link)
            writer.write(b"goodbye")
            writer.close()
            await writer.wait_closed()
            assert await (await listener.accepted.get())[0].read() == b"goodbye"

    run(test)


def test_relay_closes_the_connection_when_the_target_is_down() -> None:
    async def test() -> None:
        with socket.create_server(("127.0.0.1", 0)) as gone:
            port = gone.getsockname()[1]
        relay = Relay()
        await relay.set(Link(0, 1, f"127.0.0.1:{port}"))
        assert await is_closed(await dial(relay.links[0]))
        relay.close()

    run(test)


def test_relay_control_socket_works_with_a_long_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    directory = tmp_path / ("long" * 30)
    directory.mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(directory))

    async def test() -> None:
        with pytest.raises(DevnetError, match="does not answer"):
            await set_links(directory)
        relay = RelayProcess.start(directory)
        try:
            await relay.ready(directory)
            assert await set_links(directory) == []
            (made,) = await set_links(directory, [Link(0, 1, "127.0.0.1:1")])
            assert made.port
            (changed,) = await set_links(directory, [Link(0, 1, "127.0.0.1:1", cut=True)])
            assert (changed.port, changed.cut) == (made.port, True)
            with pytest.raises(DevnetError, match="cannot set the links"):
                await set_links(directory, [Link(0, 2, "127.0.0.1:1", port=made.port)])
            assert await set_links(directory) == [changed]
        finally:
            await relay.stop()
        assert not relay.is_running

    run(test)
