"""The search for a timing that breaks a test, and for the smallest delays that do so.

The search is a generator, which yields each timing that it wants to try and receives the result of that run. So it
needs no pytest, and its caller learns that a failed run is the last one while the test's fixtures are still there.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator
from dataclasses import dataclass
from random import Random
from typing import NamedTuple

from pychain.testing.explore.timing import SHORTEST_MS, Delays, Timing

SHARED, NO_NETWORK = "a shared network", "no network"


@dataclass
class Run:
    """The result of running a test once.

    failure: where the test failed and with which type of exception, or None.
    obstacle: why the test cannot be explored, or an empty string.
    """

    timing: Timing
    failure: object = None
    obstacle: str = ""


class Verdict(NamedTuple):
    """The result of a search.

    run: the run to report.
    outcome: the heading under which the summary counts the test.
    lines: the explanation of a failure.
    """

    run: Run
    outcome: str
    lines: tuple[str, ...] = ()


def search(count: int, seed: Callable[[], int], command: Callable[[int], str]) -> Generator[Timing, Run, Verdict]:
    """Try the usual timing and up to `count` others. `command` returns the command that tries that many again."""
    usual = run = yield Timing({})
    if usual.obstacle or usual.failure is not None:
        return Verdict(usual, f"not explored ({usual.obstacle or 'failed with the usual timing'})")
    for number in range(1, count + 1):
        run = yield Timing(usual.timing.draw(Random(f"{seed()}/{number}")), usual.timing)
        if run.failure is not None:
            break
        if run.obstacle == NO_NETWORK:  # the test has kept the network of its first run
            return Verdict(usual, f"not explored ({SHARED})")
    else:
        return Verdict(usual if run.obstacle else run, f"passed with {count} timing{'s' * (count > 1)}")

    if not run.timing.delays or (yield Timing({})).failure is not None:
        return Verdict(usual, "not explored (a second run fails without delays)")
    last = yield Timing(run.timing.delays, usual.timing)
    if last.failure == run.failure:
        last = yield Timing((yield from _shrink(run, usual.timing)), usual.timing)
    repeat = f"repeat it: {command(number)}"
    if last.failure != run.failure:
        why = "a program on node.url runs in real time" if run.timing.is_served else "it has threads or randomness"
        found = f"Timing {number} of {count} failed: {_describe(run.timing.delays)}."
        doubt = f"The test did not fail like that again, perhaps because {why}, so the command may not repeat it."
        return Verdict(run, "failed, but not repeatably", (found, doubt, repeat))
    delays = last.timing.delays
    without = "that delay" if len(delays) == 1 else "these delays"
    lines = [f"Timing {number} of {count} fails: {_describe(delays)}. Without {without}, the test passes."]
    if last.timing.is_served:
        lines.append("A program on node.url runs in real time, so the command may not repeat the failure.")
    return Verdict(last, "failed with another timing", (*lines, repeat))


def _describe(delays: Delays) -> str:
    return ", and ".join(spot.describe(ms) for spot, ms in delays.items())


def _shrink(failed: Run, usual: Timing) -> Generator[Timing, Run, Delays]:
    """Remove and halve delays while the test fails in the same way, until no such change is left."""
    delays, tried = failed.timing.delays, []
    while True:
        for smaller in _smaller_delays(delays):
            if smaller and smaller not in tried:
                tried.append(smaller)
                if (yield Timing(smaller, usual)).failure == failed.failure:
                    delays = smaller
                    break
        else:
            return delays


def _smaller_delays(delays: Delays) -> Iterator[Delays]:
    """Yields the next candidates, with those first that would gain the most."""
    spots, size = [*delays], len(delays)
    while size > 1:
        size = (size + 1) // 2
        for start in range(0, len(spots), size):
            yield {spot: ms for spot, ms in delays.items() if spot not in spots[start : start + size]}
    # Delays that only matter in proportion to each other cannot be halved one by one.
    halves = {spot: ms // 2 for spot, ms in delays.items() if ms // 2 >= SHORTEST_MS}
    if halves:
        yield {**delays, **halves}
    for spot, ms in halves.items():
        yield {**delays, spot: ms}
