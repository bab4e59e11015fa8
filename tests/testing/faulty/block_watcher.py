"""An asynchronous watcher registers its callback again with each new connection. wevm/viem 4162."""

import asyncio
import json
from contextlib import asynccontextmanager, suppress
from urllib.parse import urlsplit

import pytest

from pychain.testing import network


class BlockWatcher:
    def __init__(self, url, callback, buggy):
        self.url, self.callback, self.buggy = urlsplit(url), callback, buggy
        self.callbacks = []
        self.height = None

    async def run(self):
        while True:
            with suppress(OSError, EOFError, ValueError):
                await self.listen()
            await asyncio.sleep(0.05)

    async def listen(self):
        async with self.get("events?types=tip") as events:
            if self.buggy or not self.callbacks:
                self.callbacks.append(self.callback)
            async with self.get("status") as status:
                self.advance(json.loads(await status.read())["height"])
            async for line in events:
                if line.startswith(b"data: "):
                    self.advance(json.loads(line.removeprefix(b"data: "))["height"])

    @asynccontextmanager
    async def get(self, path):
        reader, writer = await asyncio.open_connection(self.url.hostname, self.url.port)
        try:
            writer.write(f"GET /api/v1/{path} HTTP/1.0\r\nHost: {self.url.netloc}\r\n\r\n".encode())
            await reader.readuntil(b"\r\n\r\n")
            yield reader
        finally:
            writer.close()

    def advance(self, height):
        for each in range(height if self.height is None else self.height, height):
            for callback in self.callbacks:
                callback(each + 1)
        self.height = height


@pytest.mark.asyncio
async def test_each_height_is_reported_once(buggy):
    heights = []
    async with network(1) as net:
        watcher = BlockWatcher(await net[0].url, heights.append, buggy)
        task = asyncio.create_task(watcher.run())
        try:
            await net.wait(lambda: watcher.height == 0, timeout=3)
            await net[0].mine(2)
            await net.wait(lambda: watcher.height == 2, timeout=3)
        finally:
            task.cancel()
    assert heights == [1, 2]
