"""The display loop of a devnet. It redraws a terminal twice a second, or prints a line to a pipe every two seconds."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from io import TextIOBase

import msgspec

from pychain.devnet.demo import ForkDemo
from pychain.devnet.load import Traffic
from pychain.devnet.observer import Observer
from pychain.devnet.view import DevnetView, Moment
from pychain.system.terminal import is_drawable
from pychain.system.terminal.layout import Section
from pychain.system.terminal.screen import Screen

TERMINAL_PERIOD_S = 0.5
PIPE_PERIOD_S = 2.0


class Watch:
    """Polls and displays a devnet until the time is up or `end` is called.

    refresh: called before each poll, and returns a line for each current fault.
    output: receives one line per poll if there is no terminal or if `json` is set.
    demo: a demonstration to advance after each poll.
    """

    def __init__(
        self,
        observer: Observer,
        traffic: Traffic,
        view: DevnetView,
        refresh: Callable[[], Awaitable[list[str]]],
        output: TextIOBase,
        *,
        json: bool,
        demo: ForkDemo | None = None,
    ) -> None:
        self._observer = observer
        self._refresh = refresh
        self._output = output
        self._traffic = traffic
        self._view = view
        self._json = json
        self._demo = demo
        self._ended = asyncio.Event()
        self._begin = time.monotonic()
        self._moment: Moment | None = None

    def end(self) -> None:
        """Make `run` return after the current poll."""
        self._ended.set()

    async def run(self, seconds: float | None) -> None:
        """Display the devnet for `seconds`, or until `end` is called if that is None."""
        self._begin = time.monotonic()
        if self._json or not is_drawable():
            await self._display_loop(seconds, PIPE_PERIOD_S, self._print)
            return
        with Screen(self._sections) as screen:
            await self._display_loop(seconds, TERMINAL_PERIOD_S, lambda moment: screen.draw())

    async def _display_loop(self, seconds: float | None, period_s: float, show: Callable[[Moment], None]) -> None:
        """Poll the devnet and pass the result to `show` every `period_s`, until `seconds` have passed or `end` is
        called.
        """
        while not self._ended.is_set():
            self._moment = moment = await self._poll(seconds)
            self._view.remember_news(moment)
            show(moment)
            if moment.remaining_s is not None and moment.remaining_s <= 0:
                return
            await self._pause(period_s if moment.remaining_s is None else min(period_s, moment.remaining_s))

    async def _poll(self, seconds: float | None) -> Moment:
        """Poll the faults and the nodes, and return the data for one frame.

        `seconds` is the total duration of the run.
        """
        faults = await self._refresh()
        snapshot = await self._observer.poll()
        elapsed = time.monotonic() - self._begin
        remaining = None if seconds is None else seconds - elapsed
        caption = "" if self._demo is None else await self._demo.advance(snapshot, elapsed)
        return Moment(snapshot, elapsed, remaining, self._traffic.sent, faults, caption)

    def _sections(self, columns: int, rows: int) -> list[Section]:
        return [] if self._moment is None else self._view.sections(self._moment, columns, rows)

    def _print(self, moment: Moment) -> None:
        line = msgspec.json.encode(_json_fields(moment)).decode() if self._json else self._view.line(moment)
        self._output.write(f"{line}\n")

    async def _pause(self, seconds: float) -> None:
        """Sleep for `seconds`, or until `end` is called."""
        try:
            async with asyncio.timeout(seconds):
                await self._ended.wait()
        except TimeoutError:
            return


def _json_fields(moment: Moment) -> dict[str, object]:
    """Returns the JSON fields of one frame. The blocks are left out, because programs can get them from the API."""
    snapshot = moment.snapshot
    return {
        "elapsed_s": round(moment.elapsed_s, 1),
        "standing": snapshot.standing,
        "tips": [{"hash": tip, "nodes": nodes} for tip, nodes in snapshot.tips],
        "nodes": snapshot.nodes,
        "mined": snapshot.mined,
        "news": snapshot.news,
        "faults": moment.faults,
    }
