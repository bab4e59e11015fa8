"""What a client or tool was seen to do with a real node, and its section in docs/compatibility.md."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import NamedTuple

from tests.api.node import ApiNode


class Step(NamedTuple):
    """One thing that was tried, in Markdown. `fails`: what does not work, as the client calls it; empty if it works."""

    area: str
    what: str
    fails: str = ""


Run = Callable[[ApiNode, int], Iterable[Step]]
"""Gets a node on the dev network with some blocks, and a number of its own (for its account, say)."""


@dataclass(frozen=True)
class Tool:
    """A client or tool, unmodified. language: and how it comes. needs: programs that it cannot run without. run: use
    it, check each result, and say what was tried."""

    name: str
    version: str
    language: str
    needs: tuple[str, ...]
    run: Run


def section(tool: Tool, steps: Iterable[Step]) -> str:
    """A tool's section of the page."""
    areas: dict[str, dict[str, None]] = {}
    failing: dict[str, None] = {}
    for step in steps:
        if step.fails:
            failing[step.fails] = None
        else:
            areas.setdefault(step.area, {})[step.what] = None
    about = f"{tool.language}, {tool.version}."
    lines = [f"## {tool.name}", "", about, "", "| area | tested and working |", "|---|---|"]
    lines += [f"| {area} | {', '.join(calls)} |" for area, calls in areas.items()]
    if failing:
        lines += ["", f"Does not work: {', '.join(failing)}."]
    return "\n".join(lines)
