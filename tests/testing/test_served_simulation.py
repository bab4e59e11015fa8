"""The served simulation, used only over HTTP as a program in another language would."""

from __future__ import annotations

import base64
import json
import signal
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest

PATIENCE_S = 60.0


class Served:
    """A served simulation."""

    def __init__(self, facts: Any) -> None:
        self.control: str = facts["control"]
        self.nodes: list[str] = facts["nodes"]
        self._login = "Basic " + base64.b64encode(facts["login"].encode()).decode()

    def ask(self, url: str, document: Any = None) -> Any:
        data = None if document is None else json.dumps(document).encode()
        request = urllib.request.Request(url, data, {"Authorization": self._login})
        with urllib.request.urlopen(request, timeout=PATIENCE_S) as answer:
            return json.load(answer)

    def rpc(self, node: int, method: str, *params: Any) -> Any:
        return self.ask(f"{self.nodes[node]}/rpc", {"id": 1, "method": method, "params": params})["result"]


@contextmanager
def served(seed: int) -> Iterator[Served]:
    words = [
        sys.executable,
        "-m",
        "pychain",
        "sim",
        "serve",
        "-n",
        "3",
        "--seed",
        str(seed),
        "--blocks",
        "60",
        "--json",
    ]
    with subprocess.Popen(words, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        try:
            text = ""
            while not text.endswith("}\n"):
                text += process.stdout.readline()
            yield Served(json.loads(text))
        finally:
            process.send_signal(signal.SIGTERM)
    assert process.returncode == 0


def run_script(seed: int) -> Any:
    """Makes a fixed series of calls: an hour of blocks, a partition, a restart and a fork. Returns the final state."""
    with served(seed) as sim:
        before = sim.ask(sim.control)
        assert sim.ask(sim.control)["time"] == before["time"], "time stands still"
        hour = sim.ask(f"{sim.control}/run", {"seconds": 3600})
        assert hour["time"] == pytest.approx(before["time"] + 3600)
        assert 30 < hour["nodes"][0]["height"] < 90
        sim.ask(f"{sim.control}/partition", {"groups": [[0], [1, 2]]})
        apart = sim.ask(f"{sim.control}/run", {"seconds": 1200})
        assert len({node["tip"] for node in apart["nodes"]}) == 2
        sim.ask(f"{sim.control}/heal", {})
        sim.ask(f"{sim.control}/kill", {"node": 2})
        assert [node["running"] for node in sim.ask(f"{sim.control}/restart", {"node": 2})["nodes"]] == [True] * 3
        height = sim.rpc(1, "getblockcount")
        sim.ask(f"{sim.control}/fork", {"depth": 2})
        return sim.ask(f"{sim.control}/until", {"height": height + 5})


def test_served_simulation_is_deterministic_for_a_seed() -> None:
    first, again, other = run_script(7), run_script(7), run_script(8)
    assert first["digest"] == again["digest"] != other["digest"]
