"""Reserves ports for programs that cannot choose a free one, and for nodes that must return on the same port."""

import atexit
import socket
import sys
from contextlib import suppress


def reserve_port(host="127.0.0.1", port=0):
    """Returns a port that the system gives to no other test, but on which a server with SO_REUSEADDR can listen.

    A socket stays bound to the port until the tests end. It never listens, so the port refuses connections while no
    server runs. Only Linux lets a server share the port, so on other systems it is released at once.
    """
    holder = socket.socket()
    try:
        holder.bind((host, port))
    except OSError:
        holder.close()
        raise
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    port = holder.getsockname()[1]
    if sys.platform == "linux":
        atexit.register(holder.close)
    else:
        holder.close()
    return port


def reserve_consecutive_ports(count):
    """Reserves `count` ports in a row, as `reserve_port` does, and returns the first."""
    for _ in range(100):
        first = reserve_port()
        with suppress(OSError, OverflowError):
            for port in range(first + 1, first + count):
                reserve_port(port=port)
            return first
    raise AssertionError(f"there are no {count} free ports in a row")
