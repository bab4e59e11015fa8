"""Node processes for benchmarks that compare programs: pychain of any commit, Bitcoin Core and CometBFT.

Nothing here uses pychain's client, so that every side is started, called and measured by the same code.
"""

from __future__ import annotations

import base64
import json
import os
import socket
import subprocess
import time
from collections.abc import Sequence
from contextlib import closing, suppress
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

TIMEOUT_S = 300
POLL_S = 0.05


class CallError(Exception):
    """A node answered a call with an error."""


def cache_bytecode(directory: Path) -> None:
    """Let all Python processes that start from now on keep their bytecode in `directory`.

    Otherwise a checkout without cached bytecode would compile its modules in every process, and seem slow.
    """
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    os.environ["PYTHONPYCACHEPREFIX"] = str(directory)


def wait_for_exit(process: subprocess.Popen[bytes]) -> float:
    """Wait until the process has ended. Returns the CPU seconds of its whole life."""
    _, status, usage = os.wait4(process.pid, 0)
    process.returncode = os.waitstatus_to_exitcode(status)
    return usage.ru_utime + usage.ru_stime


def encode_call(method: str, *params: object) -> str:
    return json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": params})


class Daemon:
    """A node on loopback. Its two ports are reserved until it starts, so that its peers can be configured first."""

    process: subprocess.Popen[bytes]

    def __init__(self, datadir: Path) -> None:
        datadir.mkdir(exist_ok=True)
        self.datadir = datadir
        self.log = datadir / "output.txt"
        self.login = ""
        self._reserved = [socket.create_server(("127.0.0.1", 0)) for _ in range(2)]
        self.p2p, self.api = [reserved.getsockname()[1] for reserved in self._reserved]
        self._connection = HTTPConnection("127.0.0.1", self.api, timeout=TIMEOUT_S)
        self._is_running = False

    def start(self, command: Sequence[str]) -> None:
        for reserved in self._reserved:
            reserved.close()
        with self.log.open("wb") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self._is_running = True

    def wait_until_ready(self, cookie: str | None, method: str = "getblockcount") -> None:
        """Wait until the node answers `method`. `cookie` is the file with its credentials, below its directory."""
        deadline = time.monotonic() + TIMEOUT_S
        while self.process.poll() is None and time.monotonic() < deadline:
            with suppress(OSError, CallError, ValueError), closing(self._connection):
                if cookie is not None:
                    self.login = "Basic " + base64.b64encode((self.datadir / cookie).read_bytes().strip()).decode()
                self.call(method)
                return
            time.sleep(POLL_S)
        raise SystemExit(f"{self.process.args} did not start:\n{self.log.read_text()[-2000:]}")

    def call(self, method: str, *params: object) -> Any:
        """Returns the result of a JSON-RPC call. Raises CallError if the node refuses it."""
        request = encode_call(method, *params).encode()
        try:
            answer = self._post(request)
        except ConnectionError:  # servers close idle connections
            self._connection.close()
            answer = self._post(request)
        if answer.get("error"):
            raise CallError(f"{method}: {answer['error']}")
        return answer["result"]

    def _post(self, body: bytes) -> Any:
        self._connection.request("POST", "/", body, {"Authorization": self.login, "Content-Type": "application/json"})
        return json.load(self._connection.getresponse())

    def stop(self) -> float:
        """Stop the node. Returns the CPU seconds of its whole life, which include the work that it had put off."""
        self._connection.close()
        self.process.terminate()
        return wait_for_exit(self.process)

    def close(self) -> None:
        """Stop the node if it still runs."""
        if self._is_running and self.process.poll() is None:
            self.stop()
