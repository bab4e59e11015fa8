"""The log of a simulated node, which is kept in memory."""

from __future__ import annotations

import logging
from collections import deque
from itertools import islice

from pychain.base.text import printable
from pychain.base.time import NS
from pychain.testing.runtime import LogLine

KEPT_LINES = 10_000
"""The number of lines that a log keeps, about 2 MB. A served simulation may run for days."""


class VirtualLog:
    """The latest lines of one node, across its restarts. They look like a real node's, but have the virtual time."""

    def __init__(self) -> None:
        self.level = logging.INFO
        """The least severe level that is logged."""
        self._lines: deque[LogLine] = deque(maxlen=KEPT_LINES)
        self._written = 0

    def write(self, now_ns: int, level: int, text: str) -> None:
        if level >= self.level:
            self._written += 1
            line = f"{now_ns / NS:10.3f} s  {logging.getLevelName(level).lower():<7} {printable(text)}"
            self._lines.append(LogLine(line, self._written))

    def last(self, count: int) -> list[LogLine]:
        """Returns the last `count` lines, oldest first."""
        return [*islice(reversed(self._lines), count)][::-1]

    def read(self, position: int) -> list[LogLine]:
        """Returns the lines after the one whose `end` is `position`."""
        return self.last(self._written - position)
