"""Run a real node of the `dev` network as a child process, on loopback and on free ports.

The other examples that need a node import `dev_node` from here. The node writes its addresses to `ready.json`. Local
programs authenticate with its cookie file, and SIGTERM shuts it down cleanly.

    a node of dev at 127.0.0.1:..., height 0
    the node exited with code 0
"""

from __future__ import annotations

import asyncio
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from pychain.client import Client, Endpoint, endpoint_of

START_TIMEOUT_S = 60.0
"""A node usually starts within a second. The timeout is generous, because the machine may be busy."""
STOP_TIMEOUT_S = 30.0


@contextmanager
def dev_node() -> Iterator[Endpoint]:
    """Start a node with an empty chain and yield its API endpoint. The node is stopped on exit, even after an error."""
    with tempfile.TemporaryDirectory() as scratch:
        datadir = Path(scratch) / "node"
        process = subprocess.Popen(_command(datadir), stdin=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        try:
            _wait_ready(process, datadir / "ready.json")
            yield endpoint_of(datadir)
        finally:
            process.terminate()
            try:
                code = process.wait(STOP_TIMEOUT_S)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()
                raise
        print(f"the node exited with code {code}")


def _command(datadir: Path) -> list[str]:
    options = ["--network", "dev", "--datadir", str(datadir), "--listen", "127.0.0.1"]
    return [sys.executable, "-m", "pychain", "node", *options, "--p2p-port", "0", "--api-port", "0"]


def _wait_ready(process: subprocess.Popen[bytes], ready: Path) -> None:
    deadline = time.monotonic() + START_TIMEOUT_S
    while not ready.exists():
        if process.poll() is not None:
            raise SystemExit(f"the node exited with code {process.returncode}")
        if time.monotonic() > deadline:
            raise SystemExit(f"the node was not ready in {START_TIMEOUT_S:g} s")
        time.sleep(0.02)


async def main() -> None:
    with dev_node() as endpoint:
        async with Client(endpoint) as node:
            info = await node.chain_info()
            print(f"a node of {info.chain} at {endpoint.host_port}, height {info.blocks}")


if __name__ == "__main__":
    asyncio.run(main())
