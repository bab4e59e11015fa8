"""Many gathered calls need few file descriptors, and long polls do not hold back the call that ends them."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from pychain.client import Client, slots
from pychain.client.connection import Response

PROGRAM = """
import asyncio, resource
import pychain
from pychain.wallet import dev_key

resource.setrlimit(resource.RLIMIT_NOFILE, (256, 256))

async def main():
    async with pychain.open_node() as node:
        client = node.client
        polls = [client.call("waitforblockheight", 1, timeout_s=240) for _ in range(2000)]
        *tips, _ = await asyncio.gather(*polls, client.call("generatetoaddress", 1, dev_key(9), timeout_s=240))
        payments = [client.pay(dev_key(number % 10), dev_key(1), 1, timeout_s=240) for number in range(300)]
        txids = await asyncio.gather(*payments)
        files = [open("/dev/null") for _ in range(100)]
        print(len(tips), len(set(txids)), len(files))

asyncio.run(main())
"""


@pytest.mark.wide
def test_embedded_node_serves_2000_gathered_calls_with_256_open_files(tmp_path: Path) -> None:
    output = subprocess.check_output([sys.executable, "-c", PROGRAM], cwd=tmp_path, text=True, timeout=300)
    assert output == "2000 300 100\n"


@pytest.mark.parametrize(
    ("polls", "last_method", "peak"), [(90, "plugin.take", 91), (90, "plugin.put", 91), (500, "plugin.put", 101)]
)
def test_long_polls_of_any_name_let_a_later_call_start(
    monkeypatch: pytest.MonkeyPatch, polls: int, last_method: str, peak: int
) -> None:
    monkeypatch.setattr(slots, "STALL_S", 0.001)
    monkeypatch.setattr("resource.getrlimit", lambda _: (200, 200))
    running: list[None] = []
    counts: list[int] = []

    async def main() -> None:
        limiter, ended = slots.Slots(0.5), asyncio.Event()

        async def call(method: str, *, is_last: bool) -> None:
            async with limiter.hold(method):
                running.append(None)
                counts.append(len(running))
                if is_last:
                    ended.set()
                await ended.wait()
                running.pop()

        calls = [call("plugin.take", is_last=False) for _ in range(polls)]
        await asyncio.wait_for(asyncio.gather(*calls, call(last_method, is_last=True)), 60)

    asyncio.run(main())
    assert (max(counts), len(counts)) == (peak, polls + 1)


def test_cancelled_calls_give_up_their_slots(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(slots, "STALL_S", 1_000)

    async def main() -> None:
        limiter = slots.Slots(0.5)

        async def call(seconds: float) -> None:
            async with limiter.hold("method"):
                await asyncio.sleep(seconds)

        with pytest.raises(TimeoutError):
            await asyncio.wait_for(asyncio.gather(*[call(1_000) for _ in range(300)]), 0.01)
        await asyncio.wait_for(call(0), 60)

    asyncio.run(main())


def test_long_polls_that_keep_timing_out_let_a_later_call_start(monkeypatch: pytest.MonkeyPatch) -> None:
    """One poll ends every few milliseconds, so there is never a pause in which no call ends."""
    monkeypatch.setattr(slots, "STALL_S", 0.02)
    monkeypatch.setattr("resource.getrlimit", lambda _: (200, 200))

    async def main() -> int:
        limiter, timeouts = slots.Slots(0.5), asyncio.Semaphore(0)

        async def call(method: str) -> None:
            async with limiter.hold(method):
                if method == "plugin.take":
                    await timeouts.acquire()

        polls = [asyncio.create_task(call("plugin.take")) for _ in range(500)]
        later = asyncio.create_task(call("plugin.put"))
        while not later.done():
            await asyncio.sleep(0.005)
            timeouts.release()
        return sum(poll.done() for poll in polls)

    assert asyncio.run(main()) < 200


async def count_started(clients: int, polls: int, *, share: float = 0.4, stalls: int = 0) -> list[int]:
    """Returns how many endless polls of each client have started. Checks that another method still gets a slot."""
    limiters = [slots.Slots(share) for _ in range(clients)]
    started = [0] * clients

    async def poll(index: int) -> None:
        async with limiters[index].hold("poll"):
            started[index] += 1
            await asyncio.Event().wait()

    tasks = [asyncio.create_task(poll(index)) for index in range(clients) for _ in range(polls)]
    await asyncio.sleep(0)
    for limiter in limiters * stalls:
        limiter._on_stall()
    await asyncio.sleep(0)
    counts = [*started]
    for limiter in limiters:
        async with asyncio.timeout(60), limiter.hold("other"):
            assert not any(task.done() for task in tasks)
    return counts


@pytest.mark.parametrize(("clients", "share"), [(1, 0.4), (2, 0.4), (1, 0.3)], ids=["one", "two", "embedded"])
def test_hundred_polls_start_at_once(monkeypatch: pytest.MonkeyPatch, clients: int, share: float) -> None:
    monkeypatch.setattr(slots, "STALL_S", 1_000)
    monkeypatch.setattr("resource.getrlimit", lambda _: (1024, 1024))

    assert asyncio.run(count_started(clients, 100, share=share)) == [100] * clients


@pytest.mark.parametrize(("clients", "files"), [(3, 256), (10, 1024), (50, 1024)])
def test_clients_of_a_slow_node_share_the_files(monkeypatch: pytest.MonkeyPatch, clients: int, files: int) -> None:
    monkeypatch.setattr("resource.getrlimit", lambda _: (files, files))

    counts = asyncio.run(count_started(clients, 150, stalls=6))

    assert all(counts)
    assert sum(counts) < 0.8 * files


def fake_connections(opened: list[Mock]) -> Client:
    """Returns a client that adds each new connection to `opened`."""

    async def open_connection() -> Mock:
        opened.append(Mock(close=AsyncMock()))
        return opened[-1]

    client = Client.connect(url="http://127.0.0.1:1", login="user:password")
    client._open_connection = open_connection
    return client


async def gather_reads(client: Client, count: int) -> None:
    async def ask(_: object) -> Response:
        await asyncio.sleep(0)  # all answers arrive in the same turn of the loop
        return Response(200, b"")

    await asyncio.gather(*[client._request(ask, None, "read") for _ in range(count)])


def count_open(opened: list[Mock]) -> int:
    return sum(not each.close.called for each in opened)


@pytest.fixture
def usual_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(slots, "STALL_S", 1_000)
    monkeypatch.setattr(slots, "SPARE_S", 1_000)
    monkeypatch.setattr(slots, "_ALL_SPARE", set())
    monkeypatch.setattr("resource.getrlimit", lambda _: (1024, 1024))


@pytest.mark.usefixtures("usual_limit")
def test_gathered_calls_reuse_connections_and_leave_few_open(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(slots, "SPARE_S", 0)
    opened: list[Mock] = []

    async def main() -> None:
        client = fake_connections(opened)
        for _ in range(2):
            await gather_reads(client, 1_000)
            for _ in range(10):
                await asyncio.sleep(0)
            assert count_open(opened) == 16

    asyncio.run(main())
    assert len(opened) == 2 * 128 - 16


@pytest.mark.usefixtures("usual_limit")
def test_rounds_of_gathered_calls_reuse_connections_within_one_limit_for_all_clients() -> None:
    opened: list[Mock] = []
    first, *others = [fake_connections(opened) for _ in range(3)]

    async def main() -> None:
        for _ in range(5):
            await gather_reads(first, 100)
        assert len(opened) == 100

        for client in others:
            await gather_reads(client, 100)
        assert count_open(opened) == 128 + 2 * 16

    asyncio.run(main())
