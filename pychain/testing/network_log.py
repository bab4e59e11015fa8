"""The logs of a test's nodes as the report of a failure shows them."""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from itertools import islice

from pychain.devnet.merged_logs import KnownNodes, PeerNamer, find_node_ids, merge_logs
from pychain.testing.runtime import Runtime

KEPT_STEPS = 10_000
"""A served simulation may run for days, so only this many of its latest steps are kept."""
START_LINES = 50
"""A real node logs its id within so many lines."""


class NetworkLog:
    """Reads the nodes' logs with names for their peers, and records the faults that the test has caused.

    Those steps explain what the nodes cannot log. For example, simulated nodes do not notice a short partition.
    """

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._steps: deque[tuple[float, str]] = deque(maxlen=KEPT_STEPS)

    def record_step(self, text: str) -> None:
        self._steps.append((self._runtime.log_time_s(), text))

    def forget_steps(self) -> None:
        self._steps.clear()

    def read(self, starts: Sequence[int], count: int | None = None) -> list[list[str]]:
        """Returns each node's last `count` lines after its position in `starts`, or all of them."""
        runtime = self._runtime
        first_lines = {
            _name(index): [line.text for line in islice(runtime.read_log(index, 0), START_LINES)]
            for index in range(len(starts))
        }
        addresses = {address: _name(index) for address, index in runtime.node_addresses().items()}
        nodes = KnownNodes(find_node_ids(first_lines), addresses)
        return [self._read_node(index, start, count, nodes) for index, start in enumerate(starts)]

    def _read_node(self, index: int, start: int, count: int | None, nodes: KnownNodes) -> list[str]:
        namer = PeerNamer()
        shown: deque[str] = deque(maxlen=count)
        for line in self._runtime.read_log(index, 0):  # a shared network's peers have connected before this test
            text = namer.annotate(line.text, nodes)
            if line.end > start:
                shown.append(text)
        return [*shown]

    def format(self, starts: Sequence[int]) -> str:
        """Returns each node's lines after its position in `starts`, and the test's steps, ordered by time."""
        logs = {_name(index): lines for index, lines in enumerate(self.read(starts))}
        logs["test"] = [f"{self._runtime.format_log_time(time_s)} {text}" for time_s, text in [*self._steps]]
        width = max(map(len, logs))
        return "\n".join(f"{name:<{width}} | {line}" for name, line in merge_logs(logs))


def _name(index: int) -> str:
    return f"node {index}"
