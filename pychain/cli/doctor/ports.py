"""Checks that the node's ports are free, and finds the processes that use them."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

from pychain.cli.doctor.finding import Finding, failed_finding, ok_finding
from pychain.daemon.net.listeners import bind_listeners
from pychain.daemon.settings import Settings

_LISTENING = "0A"
"""The code of the LISTEN state in /proc/net/tcp."""


def check_ports(settings: Settings) -> Iterator[Finding]:
    """Try to bind each port that the node needs, and yield a finding for each."""
    options = settings.options
    wanted = [
        ("peers", settings.listen, settings.p2p_port, "--p2p-port"),
        ("API", (options.api_host,), settings.api_port, "--api-port"),
        ("HTTPS", (options.api_host,), settings.web.tls_port, "--api-tls-port"),
        ("miners", (options.stratum_host,), options.stratum_port, "--stratum-port"),
    ]
    for purpose, hosts, port, option in wanted:
        if not port or not hosts:  # disabled, or any free port
            continue
        name = f"port {port}"
        try:
            for listener in bind_listeners(hosts, port):
                listener.close()
        except OSError as error:
            holder = _find_listener(port)
            problem = f"{error.strerror}{holder and f' by {holder}'}"
            yield failed_finding(
                name, problem, f"stop that program, or choose another port for {purpose} with {option}"
            )
        else:
            yield ok_finding(name, f"free for {purpose}")


def _find_listener(port: int) -> str:
    """Returns the pid and command of the process that listens on `port`, or "" if /proc does not show it."""
    sockets = {f"socket:[{inode}]" for inode in _inodes(port)}
    for process in Path("/proc").glob("[0-9]*"):
        try:
            if any(os.readlink(descriptor) in sockets for descriptor in (process / "fd").iterdir()):
                command = (process / "cmdline").read_bytes().replace(b"\0", b" ").decode("utf-8", "replace").strip()
                return f"pid {process.name} ({command[:60]})"
        except OSError:  # another user's, or it has just ended
            continue
    return ""


def _inodes(port: int) -> Iterator[str]:
    """Yields the inode numbers of the TCP sockets that listen on `port`."""
    for table in ("/proc/net/tcp", "/proc/net/tcp6"):
        try:
            rows = Path(table).read_text().splitlines()[1:]
        except OSError:  # not Linux
            continue
        for row in rows:
            fields = row.split()
            # Field 1 is the local ADDRESS:PORT in hex, field 3 is the state, and field 9 is the inode.
            if fields[3] == _LISTENING and int(fields[1].rpartition(":")[2], 16) == port:
                yield fields[9]
