"""A peer that fills the mempool of a real node over the peer protocol."""

from __future__ import annotations

import asyncio
import os
import time
from collections import deque
from typing import cast

from nacl.signing import SigningKey

from pychain import native
from pychain.chain.spec import ChainSpec
from pychain.libp2p.identity import Identity
from pychain.p2p.connections.framing import FrameReader, frame
from pychain.p2p.connections.secure_channel import channels
from pychain.p2p.limits import PROTOCOL_VERSION, frame_limit
from pychain.p2p.messages import (
    Fields,
    Goodbye,
    GoodbyeCode,
    Hello,
    Inv,
    Kind,
    Ping,
    Pong,
    Want,
    batched_transactions,
    decode,
    encode,
)
from pychain.system.entropy import SystemEntropy

INV_SIZE = 500
"""The number of transfers in one announcement."""
MAX_OUTSTANDING = 4_000
"""The limit on transfers that were announced but not requested yet. A node forgets those beyond 5,000."""


class TransferSender(asyncio.Protocol):
    """Announces the transfers `raws`, and sends them on request. Call `announce` once `is_ready` is set."""

    def __init__(self, spec: ChainSpec, raws: list[bytes]) -> None:
        self._by_id = {native.sha256d(raw): raw for raw in raws}
        self._to_announce = deque(self._by_id)
        self._outstanding = 0
        self._genesis = spec.genesis_hash
        self._reader = FrameReader(frame_limit(spec.max_block_bytes))
        identity = Identity(SigningKey.generate(), os.urandom(32))
        self._channel = channels(identity)(True, SystemEntropy())
        self._transport: asyncio.Transport | None = None
        self.is_ready = asyncio.Event()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._transport.write(self._channel.output())

    def data_received(self, data: bytes) -> None:
        assert self._transport is not None
        was_established = self._channel.established
        plaintext = self._channel.receive(data)
        if not was_established and self._channel.established:
            self._transport.write(self._channel.output())
            self.send(
                Hello(
                    PROTOCOL_VERSION,
                    "/bench/",
                    self._genesis,
                    int(time.time()),
                    tip_height=0,
                    tip_work=bytes(32),
                    listen_port=0,
                    services=0,
                    nonce=12345,
                )
            )
        for payload in self._reader.feed(plaintext):
            match decode(payload):
                case Hello():
                    self.is_ready.set()
                case Ping(nonce):
                    self.send(Pong(nonce))
                case Goodbye(GoodbyeCode.SHUTTING_DOWN):  # the benchmark ends its nodes itself
                    pass
                case Goodbye(code, text):
                    raise SystemExit(f"the node disconnected: {code}: {text}")
                case Want(Kind.TRANSACTION, txids):
                    for message in batched_transactions([self._by_id[txid] for txid in txids]):
                        self.send(message)
                    self._outstanding -= len(txids)
                    self.announce()

    def announce(self) -> None:
        """Announce as many transfers as the node can remember."""
        while self._to_announce and self._outstanding <= MAX_OUTSTANDING - INV_SIZE:
            count = min(INV_SIZE, len(self._to_announce))
            self._outstanding += count
            self.send(Inv(Kind.TRANSACTION, tuple(self._to_announce.popleft() for _ in range(count))))

    def send(self, message: Fields) -> None:
        assert self._transport is not None
        if not self._transport.is_closing():
            self._transport.write(self._channel.seal(frame(encode(message))))

    def close(self) -> None:
        assert self._transport is not None
        self._transport.close()
