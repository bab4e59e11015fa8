"""Reserves a node's ports while the node is down.

A restarted node listens on its old ports. Without a reservation, the operating system could meanwhile give one of them
to another program, or use it for an outgoing connection.
"""

import socket
import sys
from collections import deque
from collections.abc import Iterable
from contextlib import ExitStack, suppress

MAX_PORT = 65_535
PER_NODE = 3
"""A node has one port each for peers, the API and Stratum."""
REMEMBERED_PORTS = 1_000
"""`renew` avoids this many of the ports that it has given up. Linux chooses among several thousand."""


class Ports:
    """The reserved ports of a devnet's nodes.

    Each port is held by a socket that is bound with SO_REUSEADDR but never listens. Linux still lets the node listen on
    that port, but never assigns it to anybody automatically. On other systems nothing is reserved.
    """

    def __init__(self) -> None:
        self._held: dict[int, list[socket.socket]] = {}
        """The sockets that reserve each node's ports, by node index."""
        self._fixed: list[socket.socket] = []
        self._given_up: deque[int] = deque(maxlen=REMEMBERED_PORTS)

    def reserve_fixed(self, ports: Iterable[int]) -> None:
        """Reserve ports that the user has chosen. Call it before `of`, which could otherwise return one of them."""
        if sys.platform == "linux":
            for port in ports:
                with suppress(OSError):  # the node reports why it cannot listen there
                    self._fixed.append(_reserve_port(port))

    def of(self, node: int) -> list[str]:
        """Returns a node's three ports, reserving them on first use.

        Outside Linux each is "0", so the node chooses free ports.
        """
        if sys.platform != "linux":
            return ["0"] * PER_NODE
        if node not in self._held:
            self._held[node] = [_reserve_port() for _ in range(PER_NODE)]
        return [str(each.getsockname()[1]) for each in self._held[node]]

    def renew(self, node: int) -> list[str]:
        """Give up a node's ports, which a program may still dial, and return three others as `of` does."""
        old = self._held.get(node, [])
        self._given_up += [each.getsockname()[1] for each in old]
        for position, holder in enumerate(old):
            with holder:
                old[position] = self._reserve_other()
        return self.of(node)

    def _reserve_other(self) -> socket.socket:
        """Reserve a port that has not been given up lately. Raises OSError if there is none."""
        with ExitStack() as known:  # they stay reserved meanwhile, so that each try gets another port
            while (holder := _reserve_port()).getsockname()[1] in self._given_up:
                known.enter_context(holder)
            return holder

    @property
    def descriptors(self) -> list[int]:
        """The file descriptors of the reserving sockets, for a child process to inherit."""
        return [each.fileno() for held in (self._fixed, *self._held.values()) for each in held]

    def close(self) -> None:
        """Close this process's reserving sockets."""
        for held in (self._fixed, *self._held.values()):
            for each in held:
                each.close()
        self._held.clear()
        self._fixed.clear()


def _reserve_port(port: int = 0) -> socket.socket:
    """Returns a socket that is bound to a loopback port, by default a free one, and does not listen."""
    holder = socket.socket()
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    try:
        holder.bind(("127.0.0.1", port))
    except OSError:
        holder.close()
        raise
    return holder
