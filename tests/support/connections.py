"""Makes connections that are reset before the server accepts them."""

import socket
import struct

import pytest

from pychain.daemon.net.listeners import has_ipv6


def need_ipv6() -> None:
    """Skip the test if loopback has no IPv6 address."""
    if not has_ipv6():
        pytest.skip("this machine has no IPv6")


def reset_connection(address: tuple[str, int]) -> None:
    """Connect to a listener, and reset the connection at once."""
    with socket.create_connection(address[:2]) as client:
        client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
