"""Reserves ports for programs that cannot choose a free one, and for nodes that must return on the same port."""

import atexit
import socket
import sys


def reserve_port(host="127.0.0.1"):
    """Returns a port that the system gives to no other test, but on which a server with SO_REUSEADDR can listen.

    A socket stays bound to the port until the tests end. It never listens, so the port refuses connections while no
    server runs. Only Linux lets a server share the port, so on other systems it is released at once.
    """
    holder = socket.socket()
    holder.bind((host, 0))
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    port = holder.getsockname()[1]
    if sys.platform == "linux":
        atexit.register(holder.close)
    else:
        holder.close()
    return port
