"""Live views that fit: of a small terminal's view, the less important sections are left out."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from rich.console import Console, RenderableType
from rich.text import Text

Facts = Iterable[tuple[str, str | Text]]
NAME_COLUMNS = 9


class Section(NamedTuple):
    """A part of a view. rank: 0 is always shown; the highest are left out first. wraps: long lines are continued below,
    not cut at the right edge."""

    rank: int
    content: RenderableType
    wraps: bool = False


def title(left: str, right: str, columns: int) -> Section:
    """The first line: what this is, and on the right how to end it."""
    room = columns - len(right) - 2
    if room < len(left):
        return Section(0, Text(left, style="bold"))
    return Section(0, Text.assemble((left, "bold"), " " * (room - len(left) + 2), (right, "dim")))


def facts(rows: Facts) -> Text:
    """Names and values, one a line; names of up to NAME_COLUMNS are aligned in all sections."""
    rows = list(rows)
    width = max([NAME_COLUMNS, *(len(name) for name, _ in rows)]) + 2
    return Text("\n").join(Text.assemble((name.ljust(width), "dim"), value) for name, value in rows)


def fitted(console: Console, sections: Sequence[Section], rows: int) -> list[str]:
    """The lines of as many sections as fit, the most important ones; with blank lines between them if there is room."""
    drawn = [(section.rank, _drawn(console, section)) for section in sections]
    drawn = [(rank, each) for rank, each in drawn if each]
    while len(drawn) > 1 and sum(len(each) for _, each in drawn) > rows and max(rank for rank, _ in drawn):
        last = max(range(len(drawn)), key=lambda place: (drawn[place][0], place))
        del drawn[last]
    spare = rows - sum(len(each) for _, each in drawn)
    found: list[str] = []
    for place, (_, each) in enumerate(drawn):
        if place and spare >= len(drawn) - 1:
            found.append("")
        found.extend(each)
    return found[:rows]


def _drawn(console: Console, section: Section) -> list[str]:
    with console.capture() as captured:
        if section.wraps:
            console.print(section.content)
        else:
            console.print(section.content, no_wrap=True, overflow="ellipsis")
    return captured.get().rstrip("\n").splitlines() if captured.get().strip() else []
