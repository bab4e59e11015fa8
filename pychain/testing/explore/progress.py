"""Shows on a terminal how far the search of a test has come, because pytest prints nothing until the test ends."""

import os
import sys

import pytest


class Progress:
    """The text behind the terminal's cursor. The cursor stays where pytest has left it."""

    def __init__(self, config: pytest.Config) -> None:
        # A worker of xdist shares only its standard error with the terminal. A test may replace either stream.
        self._stream = sys.stderr if hasattr(config, "workerinput") else sys.stdout

    def show(self, item: pytest.Item, text: str) -> None:
        self._replace(f" exploring: {text} in {item.name}")

    def clear(self) -> None:
        self._replace("")

    def _replace(self, text: str) -> None:
        if self._stream.isatty() and os.environ.get("TERM") != "dumb":
            self._stream.write(f"\x1b7\x1b[?7l\x1b[K{text}\x1b[?7h\x1b8")  # `?7l` turns line wrapping off
            self._stream.flush()
