"""Tables and lists of facts as lines of text: of any width in a pipe, never wider than the screen on a terminal.

Where a table is too wide, its columns make room in this order, until it fits: ids are shortened in the middle, notes go
below their row, spare columns are left out, the widest text is wrapped. If even that is not enough, each row becomes a
list of facts.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

import click

GAP = 2
"""Blanks between columns."""
LEAST_ID = 13
"""Characters of a shortened id: enough to tell those of one table apart."""
LEAST_TEXT = 16
"""A text is not wrapped into fewer characters than that."""


def cell_len(text: str) -> int:
    """The width of a text on a screen."""
    if text.isascii() and text.isprintable():  # nearly all, and for them no table of Unicode is loaded
        return len(text)
    from rich import cells

    return cells.cell_len(text)


@dataclass(frozen=True, slots=True, eq=False)
class Column:
    """A column and what it does where space is short.

    `is_id`: hashes and addresses; `is_note`: long texts, which may stand below their row; `is_spare`: may be left out.
    """

    title: str
    cells: Sequence[str]
    is_number: bool = False
    is_id: bool = False
    is_note: bool = False
    is_spare: bool = False

    @property
    def width(self) -> int:
        return max(map(cell_len, (self.title, *self.cells)))


Widths = dict[Column, int]
"""The columns of each line, in their order, and how wide they are."""


def table_lines(columns: Sequence[Column], width: int | None) -> Iterator[str]:
    """The lines of a table, its heading first. `width`: characters of the screen, None for no limit."""
    widths = {column: column.width for column in columns} if width is None else _fit(columns, width)
    rows = range(len(columns[0].cells))
    if widths is None:
        for row in rows:
            yield from facts_lines(((column.title, column.cells[row]) for column in columns), width)
            yield ""
        return
    if heading := _line({column: column.title for column in widths}, widths):
        yield click.style(heading, bold=True)
    notes = [column for column in columns if column.is_note and column not in widths]
    for row in rows:
        wrapped = {column: _wrap(column, column.cells[row], size) for column, size in widths.items()}
        for number in range(max(map(len, wrapped.values()))):
            part = slice(number, number + 1)
            yield _line({column: "".join(lines[part]) for column, lines in wrapped.items()}, widths)
        yield from facts_lines(((f"  {note.title}", note.cells[row]) for note in notes if note.cells[row]), width)


def facts_lines(facts: Iterable[tuple[str, str]], width: int | None) -> Iterator[str]:
    """Names and values, one under the other; long values go on in the next line."""
    facts = list(facts)
    begin = max((cell_len(name) for name, _ in facts), default=0) + GAP
    for name, value in facts:
        first, *more = [value] if width is None else wrap(value, max(width - begin, LEAST_TEXT))
        yield click.style(name, dim=True) + (" " * (begin - cell_len(name)) + first if first else "")
        for line in more:
            yield " " * begin + line


def shorten(text: str, length: int) -> str:
    """An id of at most `length` characters: its beginning and its end."""
    if len(text) <= length:
        return text
    end = (length - 1) // 2
    return f"{text[: length - 1 - end]}…{text[len(text) - end :]}"


def wrap(text: str, width: int) -> list[str]:
    """The lines of a text, broken between words, and within words that are longer than a line."""
    lines = [""]
    for word in text.split(" "):
        longer = f"{lines[-1]} {word}" if lines[-1] else word
        if cell_len(longer) <= width:
            lines[-1] = longer
        else:
            from rich.cells import chop_cells

            lines += chop_cells(word, width)
    return lines if lines[0] or len(lines) == 1 else lines[1:]


def _wrap(column: Column, text: str, width: int) -> list[str]:
    if column.is_id:
        return [shorten(text, width)]
    return [text] if cell_len(text) <= width else wrap(text, width)  # blanks at the beginning of a cell indent it


def _line(texts: dict[Column, str], widths: Widths) -> str:
    cells = []
    for column, text in texts.items():
        blanks = " " * (widths[column] - cell_len(text))
        cells.append(blanks + text if column.is_number else text + blanks)
    return (" " * GAP).join(cells).rstrip()


def _fit(columns: Sequence[Column], width: int) -> Widths | None:
    """The columns that are shown on a screen of this width; None if no choice fits."""
    widths: Widths = {}
    for shown in _choices(columns):
        widths = {column: column.width for column in shown}
        ids = [column for column in shown if column.is_id and column.width > LEAST_ID]
        while _excess(widths, width) > 0 and ids:
            longest = max(ids, key=lambda column: widths[column])
            if widths[longest] == LEAST_ID:
                break
            widths[longest] -= 1
        if _excess(widths, width) <= 0:
            return widths
    texts = [column for column in widths if not (column.is_id or column.is_number)]
    if not texts:
        return None
    widest = max(texts, key=lambda column: widths[column])
    widths[widest] -= _excess(widths, width)
    return widths if widths[widest] >= LEAST_TEXT else None


def _choices(columns: Sequence[Column]) -> Iterator[list[Column]]:
    """Which columns to show: all, then all but notes, then without one, two and more of the spare ones from the end."""
    yield [*columns]
    shown = [column for column in columns if not column.is_note]
    yield [*shown]
    for spare in [column for column in reversed(shown) if column.is_spare]:
        shown.remove(spare)
        yield [*shown]


def _excess(widths: Widths, width: int) -> int:
    """Characters by which a line is too long."""
    return sum(widths.values()) + GAP * (len(widths) - 1) - width
