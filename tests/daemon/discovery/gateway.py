"""A scripted router on loopback: it answers PCP or NAT-PMP by the text of their RFCs, and records its requests."""

from __future__ import annotations

import asyncio
import struct
from ipaddress import ip_address
from typing import Any

HOST = "203.0.113.9"
PCP_MAP = struct.Struct(">BBHI16s12sB3sHH16s")


class Gateway(asyncio.DatagramProtocol):
    """A scripted PCP or NAT-PMP router.

    `old`: it supports only NAT-PMP.
    `deaf`: the number of initial requests that it ignores.
    `result`: the result code of its answers, 0 for success.
    `shift`: the offset of the mapped external port from the requested one.
    """

    def __init__(
        self, *, old: bool = False, deaf: int = 0, result: int = 0, shift: int = 0, lifetime: int = 7200
    ) -> None:
        self.old, self.deaf, self.result, self.shift, self.lifetime = old, deaf, result, shift, lifetime
        self.mapped: dict[int, int] = {}
        """External port -> internal one."""
        self.requests: list[bytes] = []
        self.changed = asyncio.Event()

    async def start(self) -> int:
        """Start listening. Returns the port."""
        loop = asyncio.get_running_loop()
        self.transport, _ = await loop.create_datagram_endpoint(lambda: self, local_addr=("127.0.0.1", 0))
        port: int = self.transport.get_extra_info("sockname")[1]
        return port

    def datagram_received(self, data: bytes, addr: Any) -> None:
        self.requests.append(data)
        if self.deaf:
            self.deaf -= 1
            return
        self.transport.sendto(b"\x00" * 3, addr)  # noise, as any program could send it
        if data[0] == 2:
            answer = struct.pack(">BBHI", 0, 0x80, 1, 77) if self.old else self._pcp(data)
        else:
            answer = self._natpmp(data)
        self.transport.sendto(answer, addr)
        self.changed.set()

    def _pcp(self, data: bytes) -> bytes:
        """RFC 6887, 7.1, 7.2 and 11.1."""
        version, opcode, reserved, lifetime, client, nonce, protocol, zeros, own, wanted, _ = PCP_MAP.unpack(data)
        assert (version, opcode, reserved, protocol, zeros) == (2, 1, 0, 6, bytes(3))
        assert client == bytes(10) + b"\xff\xff" + ip_address("127.0.0.1").packed
        external = self._update_mapping(own, wanted, lifetime)
        head = struct.pack(">BBBBII12x", 2, 0x81, 0, self.result, self.lifetime if lifetime else 0, 77)
        return head + struct.pack(
            ">12sB3xHH16s", nonce, 6, own, external, bytes(10) + b"\xff\xff" + ip_address(HOST).packed
        )

    def _natpmp(self, data: bytes) -> bytes:
        """RFC 6886, 3.2 and 3.3."""
        if data == b"\x00\x00":
            return struct.pack(">BBHI4s", 0, 0x80, self.result, 77, ip_address(HOST).packed)
        version, opcode, reserved, own, wanted, lifetime = struct.unpack(">BBHHHI", data)
        assert (version, opcode, reserved) == (0, 2, 0)
        assert lifetime or not wanted
        external = self._update_mapping(own, wanted, lifetime)
        return struct.pack(">BBHIHHI", 0, 0x82, self.result, 77, own, external, self.lifetime if lifetime else 0)

    def _update_mapping(self, own: int, wanted: int, lifetime: int) -> int:
        if self.result:
            return wanted
        if not lifetime:
            self.mapped = {external: port for external, port in self.mapped.items() if port != own}
            return 0
        external = next((known for known, port in self.mapped.items() if port == own), wanted + self.shift)
        self.mapped[external] = own
        return external
