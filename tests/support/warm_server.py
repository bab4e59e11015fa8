"""The server of `tests.support.warm`. It imports the package once, and forks for each requested process.

A forked process returns from `serve` with its job, and then behaves like `python -m` or `python -c`.

The server's last argument is padding, over which a forked process writes its own command line.
"""

from __future__ import annotations

import ctypes
import fcntl
import gc
import importlib
import io
import json
import os
import random
import runpy
import select
import signal
import socket
import sys
import threading
import time
from pathlib import Path
from types import ModuleType
from typing import Any, Final

from tests.support import miner_priority, quick_keys, warm

PRELOADED_MODULES: Final = (
    "uvloop",
    "pychain.cli.main",
    "pychain.cli.chain",
    "pychain.cli.devnet",
    "pychain.cli.node",
    "pychain.cli.rpc",
    "pychain.cli.sim",
    "pychain.cli.status",
    "pychain.cli.wallet",
    "pychain.daemon.optional.libp2p",
    "pychain.daemon.process",
    "pychain.devnet.guard",
    "pychain.node.features.libp2p",
    "pychain.wallet.keystore.agent",
    "pychain.sim.play",
    "pychain.sim.scenarios",
    "pychain.testing.plugin",
)
ADOPTION_TIMEOUT_S: Final = 30.0
"""A forked process exits after this long without being adopted, because its requester may have been killed."""
_FIRST_SPARE_FD: Final = 100
"""Received descriptors are first moved above this number, so that the low numbers are free for them."""


def serve(requests: socket.socket) -> dict[str, Any]:
    """Fork for each request, and answer with the process id. Returns only in a forked process, with its job."""
    while True:
        try:
            content, descriptors, _, _ = socket.recv_fds(requests, warm.MAX_REQUEST, warm.MAX_DESCRIPTORS)
        except KeyboardInterrupt:  # Ctrl-C is meant for pytest, which then stops this server
            continue
        if not content:
            os._exit(0)
        job: dict[str, Any] = json.loads(content)
        read_end, write_end = os.pipe()
        intermediate = os.fork()
        if intermediate == 0:
            # The intermediate process exits at once, so the requester adopts the new one as a subreaper.
            pid = os.fork()
            if pid:
                os.write(write_end, str(pid).encode())
                os._exit(0)
            requests.detach()  # the descriptor is closed below, and its number may be reused before this object dies
            deadline = time.monotonic() + ADOPTION_TIMEOUT_S
            while os.getppid() != job["parent"]:
                if time.monotonic() > deadline:
                    os._exit(1)
                time.sleep(0.0002)
            return apply_job(job, descriptors)
        os.close(write_end)
        os.waitpid(intermediate, 0)
        requests.send(os.read(read_end, 32))
        os.close(read_end)
        for descriptor in descriptors:
            os.close(descriptor)


def serve_commands(listener: socket.socket, owner: socket.socket) -> dict[str, Any]:
    """Like `serve`, for `warm_command.py`. Each request has its own connection, which also gets the exit status.

    If the proxy is killed, its process is killed too.
    """
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    while True:
        if owner in select.select([listener, owner], [], [])[0]:
            os._exit(0)
        connection, _ = listener.accept()
        if os.fork() == 0:
            listener.close()
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
            content, descriptors, _, _ = socket.recv_fds(connection, warm.MAX_REQUEST, warm.MAX_DESCRIPTORS)
            pid = os.fork()
            if pid == 0:
                for each in (connection, owner):
                    each.detach()
                return apply_job(json.loads(content), descriptors)
            for descriptor in descriptors:
                os.close(descriptor)
            connection.send(str(pid).encode())
            if connection in select.select([connection, _watch_exit(pid)], [], [])[0]:
                os.kill(pid, signal.SIGKILL)
                os._exit(0)
            _, status = os.waitpid(pid, 0)
            connection.send(str(os.waitstatus_to_exitcode(status)).encode())
            os._exit(0)
        connection.close()


def _watch_exit(pid: int) -> int:
    """Returns a descriptor that is readable once a child has exited. conda-forge's Python has no `os.pidfd_open`."""
    readable, writable = os.pipe()

    def wait() -> None:
        os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)
        os.close(writable)

    threading.Thread(target=wait, daemon=True).start()
    return readable


def apply_job(job: dict[str, Any], descriptors: list[int]) -> dict[str, Any]:
    """Apply the job's descriptors, directory, environment and session to this process.

    A process that starts others gets its own server, which must be forked now, before there are threads.
    """
    moved = [fcntl.fcntl(descriptor, fcntl.F_DUPFD_CLOEXEC, _FIRST_SPARE_FD) for descriptor in descriptors]
    os.closerange(0, _FIRST_SPARE_FD)
    for descriptor, number in zip(moved, job["numbers"], strict=True):
        os.dup2(descriptor, number)
        os.close(descriptor)
    os.chdir(job["cwd"])
    os.environ.clear()
    os.environ.update(job["env"])
    if job["session"]:
        os.setsid()
    elif job["group"] >= 0:
        os.setpgid(0, job["group"])
    if job["takes_terminal"]:
        warm.take_terminal()
    if job["umask"] >= 0:
        os.umask(job["umask"])
    random.seed()
    if job["starts_others"]:
        ours, server_end = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        if os.fork() == 0:
            ours.close()
            for number in {0, 1, 2, *job["numbers"]} - {server_end.fileno()}:
                os.dup2(os.open(os.devnull, os.O_RDWR), number)
            return serve(server_end)
        server_end.close()
        warm.install(ours)
    _renew_streams(unbuffered="-u" in job["argv"] or bool(os.environ.get("PYTHONUNBUFFERED")))
    set_command_line(job["argv"])
    return job


def _renew_streams(*, unbuffered: bool) -> None:
    """Create the standard streams again, as a new interpreter would."""
    for number, name in enumerate(("stdin", "stdout", "stderr")):
        old = getattr(sys, f"__{name}__")
        stream = None
        if warm.is_open(number):
            raw = io.FileIO(number, "rb" if number == 0 else "wb", closefd=False)
            raw.name = f"<{name}>"
            buffered: Any = io.BufferedReader(raw) if number == 0 else io.BufferedWriter(raw)
            stream = io.TextIOWrapper(
                buffered,
                encoding=old.encoding,
                errors=old.errors,
                newline=None if number == 0 else "\n",
                line_buffering=not unbuffered and (number == 2 or raw.isatty()),
                write_through=unbuffered,
            )
        setattr(sys, name, stream)
        setattr(sys, f"__{name}__", stream)


def set_command_line(argv: list[str]) -> None:
    """Overwrite this process's command line, for `ps` and for tests that look for secrets in it."""
    # With this spelling, .ci/macos does not hide the file.
    fields = Path("//proc/self/stat").read_text("utf-8").rpartition(")")[2].split()
    start, end = int(fields[45]), int(fields[46])
    text = b"\0".join(map(os.fsencode, argv))[: end - start - 1]
    ctypes.memset(start, 0, end - start)
    ctypes.memmove(start, text, len(text))


def run(job: dict[str, Any]) -> None:
    """Run the job's module or code as the main program."""
    kind, code, *arguments = job["program"]
    sys.orig_argv = job["argv"]
    if not job["is_isolated"]:
        sys.path.insert(0, "" if kind == "-c" else job["cwd"])
    if kind == "-m":
        sys.argv = [code, *arguments]
        sys.modules.pop(code, None)
        runpy.run_module(code, run_name="__main__", alter_sys=True)
    else:
        sys.argv = ["-c", *arguments]
        main = sys.modules["__main__"] = ModuleType("__main__")
        exec(compile(code, "<string>", "exec"), main.__dict__)


def preload_and_serve() -> dict[str, Any]:
    """Import the modules, then serve. Returns only in a forked process, with its job."""
    quick_keys.lower_costs()
    miner_priority.install()
    for module in PRELOADED_MODULES:
        importlib.import_module(module)
    gc.collect()
    gc.freeze()  # collections would touch, and so copy, all that the processes share
    requests, listener, owner = (socket.socket(fileno=int(number)) for number in sys.argv[1:4])
    if os.fork() == 0:
        requests.close()
        return serve_commands(listener, owner)
    listener.close()
    owner.close()
    return serve(requests)


if __name__ == "__main__":
    run(preload_and_serve())
