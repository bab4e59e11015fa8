"""A real node under attack, with checks of its peak memory and of its service to honest peers."""

from __future__ import annotations

import itertools
from pathlib import Path
from typing import Any

from pychain.testing.chainspec.forge import Forged, forge, genesis
from pychain.testing.chainspec.keys import signer
from pychain.testing.chainspec.network import Network
from tests.daemon.process import Daemon
from tests.support.puppet import BLOCK, hello
from tests.support.wire_client import WireClient

ALICE = signer("alice")
NETWORK = Network(name="besieged", spacing_s=1, max_block_bytes=4_000_000, allocations=((ALICE.key, 10**12),))
MIB = 1024 * 1024
MOST_OVER_REST = 100 * MIB
"""The most memory that all attackers together may add, however many they are."""
BLOCKS = 4
TRANSFERS = 5_200
"""The transfers in each block. With their memos they take 3.8 MB."""


def large_blocks() -> list[Forged]:
    """Blocks of nearly the largest size."""
    blocks = [genesis(NETWORK)]
    sequence = itertools.count()
    for number in range(BLOCKS):
        notes = [
            ALICE.transfer(NETWORK.genesis_hash, next(sequence), ALICE.key, 0, 1, bytes(512)) for _ in range(TRANSFERS)
        ]
        blocks.append(forge(NETWORK, f"large {number}", blocks[-1], notes))
    return blocks[1:]


class Victim:
    """A daemon with a few large blocks, and its memory use while idle."""

    def __init__(self, directory: Path, kind: type[WireClient] = WireClient) -> None:
        """`kind` is the client class of the peers."""
        self._kind = kind
        spec = directory / "besieged.toml"
        spec.write_text(NETWORK.toml())
        self.blocks = large_blocks()
        self.daemon = Daemon(directory / "victim", network=str(spec)).wait_ready()
        for block in self.blocks:
            assert self.daemon.rpc("submitblock", block.raw.hex()) is None
        self.daemon.kill()
        self.daemon = Daemon(directory / "victim", network=str(spec)).wait_ready()
        self.serve()
        self._rest = self._resident()
        self._news = itertools.count()
        self.tip = self.blocks[-1]

    def _resident(self) -> int:
        """Returns the peak resident memory in bytes, from /proc."""
        status = Path(f"/proc/{self.daemon.process.pid}/status").read_text()
        return 1024 * int(status.split("VmHWM:")[1].split()[0])

    @property
    def over_rest(self) -> int:
        """The peak memory use above the idle level."""
        return self._resident() - self._rest

    def stranger(self, source: str | None = None, **fields: Any) -> WireClient:
        """Connects a peer, which sends a hello with these fields."""
        stranger = self._kind(self.daemon.p2p, source=source)
        stranger.send(hello(NETWORK.genesis_hash, nonce=next(_NONCES), **fields))
        stranger.until("hello")
        return stranger

    def serve(self) -> None:
        """Asserts that a new peer from a separate address can download a large block."""
        with self.stranger("127.0.0.9") as honest:
            honest.say("want", BLOCK, [self.blocks[0].hash])
            assert honest.until("block").fields[0] == self.blocks[0].raw

    def check(self) -> None:
        """Honest peers are served, a new block reaches them, and memory is within its bound."""
        with self.stranger("127.0.0.9") as honest:
            self.tip = forge(NETWORK, f"news {next(self._news)}", self.tip)
            assert self.daemon.rpc("submitblock", self.tip.raw.hex()) is None
            while honest.until("headers").fields[0] != [self.tip.header]:
                pass
            honest.say("want", BLOCK, [self.blocks[0].hash])
            assert honest.until("block").fields[0] == self.blocks[0].raw
        assert self.over_rest < MOST_OVER_REST, f"{self.over_rest / MIB:.0f} MiB over rest"


_NONCES = itertools.count(1)
