"""A miner's output: log lines, JSON objects one per line, or a live view in a terminal."""

import logging
import time
from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from types import TracebackType
from typing import Protocol

import msgspec
from rich.text import Text

from pychain.base.text import counted, format_hash_rate, format_span, printable
from pychain.base.time import NS
from pychain.extras.stratum.miner.pool import Fields, PoolMiner
from pychain.mining.formatting import rate_text, wait_text
from pychain.system.sleeping import sleep
from pychain.system.terminal.layout import Section, facts, title
from pychain.system.terminal.screen import Screen

_log = logging.getLogger(__name__)

RATE_PERIOD_S = 30.0
"""The interval between two log lines with the hash rate."""
REDRAW_S = 0.5
RECENT_LINES = 6
WAITING = "waiting for work"
"""Replaces the hash rate of a miner without work, because that rate says nothing about its speed."""


class Reporter(Protocol):
    """Receives a miner's events."""

    def report(self, event: str, text: str, fields: Fields) -> None:
        """Report one event. `event` is its kind, `text` a line for people, and `fields` its data for programs."""
        ...

    async def display(self, miner: PoolMiner) -> None:
        """Display the miner's state periodically, until cancelled."""
        ...


def summary(miner: PoolMiner, hash_rate: float) -> Fields:
    """Returns a miner's statistics as the fields of a JSON event."""
    tally = miner.tally
    return {
        "connected": tally.connected,
        "hashespersec": round(hash_rate),
        "hashes": miner.hashes,
        "difficulty": tally.difficulty,
        "jobs": tally.jobs,
        "accepted": tally.accepted,
        "rejected": tally.rejected,
        "refusals": dict(tally.refusals),
        "stale": tally.stale,
        "blocks": tally.blocks,
    }


def summary_line(miner: PoolMiner, hash_rate: float) -> str:
    """Returns a miner's whole run as one human-readable line, given its average hash rate."""
    return f"{format_hash_rate(hash_rate)}, {_counts(miner)}; {WAITING} {miner.waiting_fraction():.0%} of the time"


def _counts(miner: PoolMiner) -> str:
    """Format the counts of shares and block candidates."""
    return f"{_shares(miner)}, {counted(miner.tally.blocks, 'block candidate')}"


def _shares(miner: PoolMiner) -> str:
    """Format the counts of accepted, rejected and stale shares, with the server's reasons for the rejections."""
    tally = miner.tally
    reasons = ", ".join(f"{count} {printable(reason)}" for reason, count in tally.refusals.most_common())
    return f"{tally.accepted} accepted, {tally.rejected} rejected{reasons and f' ({reasons})'}, {tally.stale} stale"


class LineReporter:
    """Passes each event to `write` with its kind, text and fields, and adds a periodic event with the hash rate."""

    def __init__(self, write: Callable[[str, str, Fields], None]) -> None:
        self._write = write

    def report(self, event: str, text: str, fields: Fields) -> None:
        self._write(event, text, fields)

    async def display(self, miner: PoolMiner) -> None:
        while True:
            await sleep(RATE_PERIOD_S)
            rate = miner.hash_rate()
            state = WAITING if miner.is_waiting else format_hash_rate(rate)
            self._write("rate", f"{state}, {_counts(miner)}", summary(miner, rate))


def write_log(event: str, text: str, fields: Fields) -> None:
    """Write an event to the log."""
    _log.info("%s", text, extra={"fields": {"event": event, **fields}})


def write_json(event: str, text: str, fields: Fields) -> None:
    """Print an event to standard output as one line of JSON."""
    print(msgspec.json.encode({"event": event, **fields}).decode(), flush=True)


class LiveReporter:
    """Shows a miner's state in a live terminal view. Use it as a context manager."""

    def __init__(self) -> None:
        self._screen = Screen(self.sections)
        self._recent: deque[str] = deque(maxlen=RECENT_LINES)
        self._miner: PoolMiner | None = None

    def __enter__(self) -> LiveReporter:
        self._screen.__enter__()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self._screen.__exit__(kind, error, traceback)
        with suppress(OSError):  # the terminal was closed
            print("\n".join(self._recent), flush=True)

    def report(self, event: str, text: str, fields: Fields) -> None:
        self._recent.append(f"{time.strftime('%H:%M:%S', time.localtime())} {printable(text)}")

    async def display(self, miner: PoolMiner) -> None:
        self._miner = miner
        while True:
            self._screen.draw()
            await sleep(REDRAW_S)

    def sections(self, columns: int, rows: int) -> list[Section]:
        """Returns the sections of the current screen."""
        return [] if self._miner is None else _sections(self._miner, self._recent, columns)


def _describe_rate(miner: PoolMiner, rate: float) -> str:
    """Format a hash rate with its source. The number of threads of a user's function is unknown."""
    if miner.function_name is None:
        return rate_text(rate, miner.threads)
    return f"{format_hash_rate(rate)} with {printable(miner.function_name)}"


def _sections(miner: PoolMiner, recent: Iterable[str], columns: int) -> list[Section]:
    """Build the live view: a title, the hash rate and shares, the server, and the recent events."""
    tally = miner.tally
    rate = miner.hash_rate()
    wait = "" if miner.is_waiting else wait_text(tally.block_hashes, rate)
    up = format_span((time.monotonic_ns() - tally.begun_ns) // NS)
    return [
        title(f"pychain miner · up {up}", "Ctrl-C stops", columns),
        Section(
            0,
            facts(
                [
                    ("hash rate", WAITING if miner.is_waiting else _describe_rate(miner, rate)),
                    ("shares", _shares(miner)),
                    ("candidates", f"{tally.blocks}, {wait}" if wait else f"{tally.blocks}"),
                ]
            ),
            wraps=True,
        ),
        Section(
            1,
            facts(
                [
                    ("server", miner.server.host_port + ("" if tally.connected else ", not connected")),
                    ("user", printable(miner.server.user)),
                    ("difficulty", f"{tally.difficulty:g}"),
                ]
            ),
        ),
        Section(2, Text("\n".join(recent), "dim")),
    ]
