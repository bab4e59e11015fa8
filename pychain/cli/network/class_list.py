"""Reads the names of new members from a list or a spreadsheet's CSV file, and checks them.

A name is never corrected silently, because it is a member's permanent identity. A correction is only suggested.
"""

from __future__ import annotations

import csv
import io
import re
import unicodedata
from collections.abc import Callable, Collection, Iterator, Sequence
from typing import NamedTuple

from pychain.base.errors import ConfigError, DecodeError
from pychain.base.input import decode_any_text, normalise_name, strip_invisible
from pychain.p2p.membership.certificates import ADMIN, is_member_name

MAX_LIST_BYTES = 4_000_000
MAX_NAMES = 10_000
"""The most names in one file. That is far more than a school has, and they fit into `invited.json`."""
MAX_NAME = 32
MAX_QUOTED = 40
HEADER_ROWS = 10
"""The header is searched for in this many rows, because a title may be above it."""
NAME_RULE = "1 to 32 of a-z, 0-9, '_' and '-', beginning with a letter or a digit"

_NAME_HEADINGS = ("member", "membername", "username", "login", "name", "student", "pupil")
"""The headings of the column of names, the best one first. Each also counts in the plural."""
_OTHER_HEADING = re.compile("e?mail(address)?|(first|last|full|given|family|sur)name")
_SEPARATOR_LINE = re.compile(r'"?sep=([^"\r\n])"?[,;\t]*(?=[\r\n]|\Z)', re.IGNORECASE)
_LETTERS = str.maketrans({"ø": "o", "æ": "ae", "œ": "oe", "ł": "l", "đ": "d", "þ": "th", "\u0131": "i"})
"""The Latin letters that Unicode does not decompose into a base letter and an accent."""


class Entry(NamedTuple):
    """A name as it was written, and its line in the file. `line` is None for an argument."""

    name: str
    line: int | None = None


class _Row(NamedTuple):
    line: int
    cells: list[str]

    def cell(self, column: int) -> str:
        return self.cells[column] if column < len(self.cells) else ""


# --- reading


def read_class_list(content: bytes, column: str | None, note: Callable[[str], None]) -> list[Entry]:
    """Returns the names in a file, without checking them. Raises ConfigError if it is not clear where they are.

    column: the heading or the number of the column with the names, or None to find it.
    note: is called with a sentence about each part of the file that is not used.
    """
    rows = _split_rows(content)
    header, index = _find_header(rows, column)
    if header is not None:
        if header:
            note(f"the text above the header in line {rows[header].line} is ignored")
        rows = rows[header + 1 :]
    if not rows:
        raise ConfigError("it has no names")
    if index is None and len(rows) == 1 and not any("@" in cell for cell in rows[0].cells[1:]):
        entries = [Entry(cell, rows[0].line) for cell in rows[0].cells if cell]
    else:
        chosen = _guess_column(rows, note) if index is None else index
        entries = [Entry(row.cell(chosen), row.line) for row in rows]
    if len(entries) > MAX_NAMES:
        raise ConfigError(f"it has more than {MAX_NAMES:,} names")
    return entries


def _split_rows(content: bytes) -> list[_Row]:
    """Returns the rows that are neither empty nor comments."""
    try:
        text = decode_any_text(content)
    except DecodeError as error:
        raise ConfigError(f"{error}; in a spreadsheet, save it as CSV") from None
    # This also keeps a key file that was given by mistake out of the error messages.
    if text.lstrip().startswith(("{", "[")):
        raise ConfigError("this is JSON or RTF; save the names as plain text, one in each line, or as CSV")
    if declared := _SEPARATOR_LINE.match(text):
        separator, text = declared[1], text[declared.end() :]
    else:
        lines = [line for line in re.sub('"[^"]*"', "", text).splitlines() if not line.startswith("#")]
        # On a tie the comma loses, because it also occurs inside cells.
        separator = max("\t;|,", key=lambda each: sum(each in line for line in lines))
    reader = csv.reader(io.StringIO(text, newline=""), delimiter=separator, skipinitialspace=True)
    rows, line = [], 1
    try:
        for written in reader:
            cells = [strip_invisible(cell).strip().strip("\x1a") for cell in written]
            is_comment = bool(cells) and cells[0].startswith("#") and cells[0] != "#"
            if any(cells) and not is_comment:
                rows.append(_Row(line, cells))
            line = reader.line_num + 1
    except csv.Error as error:
        raise ConfigError(f"line {line} is not valid CSV ({error})") from None
    return rows


def _find_header(rows: Sequence[_Row], column: str | None) -> tuple[int | None, int | None]:
    """Returns the index of the header among the rows, and that of the column of names. Either may be None."""
    number = int(column) - 1 if column is not None and re.fullmatch("[1-9][0-9]{0,3}", column) else None
    is_named = column is not None and number is None
    wanted = (_heading(column or ""),) if is_named else _NAME_HEADINGS
    widths = [sum(map(bool, row.cells)) for row in rows[:HEADER_ROWS]]
    for index, row in enumerate(rows[:HEADER_ROWS]):
        if widths[index] == 1 < widths[-1]:  # a title above a table, such as "Students"
            continue
        headings = [_heading(cell) for cell in row.cells]
        for name in wanted:
            if name in headings:
                return index, headings.index(name) if number is None else number
        if any(_OTHER_HEADING.fullmatch(each) for each in headings):
            if number is None:
                raise ConfigError(f"line {row.line} has the columns {_list(row)}; choose one of them with --column")
            return index, number
        # Names come after the header, so a member that is called `student` cannot hide those above it.
        if is_member_name(row.cells[0]):
            break
    if is_named:
        first = f"; line {rows[0].line} has {_list(rows[0])}" if rows else ""
        raise ConfigError(f"it has no column {_quote(column or '')}{first}")
    return None, number


def _heading(cell: str) -> str:
    return re.sub(r"[\s_:*-]", "", normalise_name(cell)).removesuffix("s")


def _guess_column(rows: Sequence[_Row], note: Callable[[str], None]) -> int:
    """Returns the column of names in a table without a header. Raises ConfigError if there may be several."""
    filled: dict[int, list[str]] = {}
    for row in rows:
        for index, cell in enumerate(row.cells):
            if cell:
                filled.setdefault(index, []).append(cell)
    if len(filled) == 1:
        return next(iter(filled))
    # Row numbers and mail addresses are common in other columns.
    possible = [
        index
        for index, cells in filled.items()
        if not all(cell.isdigit() for cell in cells) and not all("@" in cell for cell in cells)
    ]
    if len(possible) != 1:
        widest = max(rows, key=lambda row: sum(map(bool, row.cells)))
        raise ConfigError(
            f"it has several columns, and none has the heading 'name': line {widest.line} has {_list(widest)}. Choose "
            "one with --column and its heading or number, or write one name in each line"
        )
    note(f"there is no header, so the names are taken from column {possible[0] + 1}")
    return possible[0]


def _list(row: _Row) -> str:
    return ", ".join(_quote(cell) for cell in row.cells[:HEADER_ROWS] if cell)


def _quote(text: str) -> str:
    return f"'{text[:MAX_QUOTED]}'"


# --- checking


def find_problems(entries: Sequence[Entry], revoked: Collection[str], invited: Collection[str]) -> Iterator[str]:
    """Yields a sentence for each name that is invalid or revoked, and for each that a file repeats.

    No two suggestions are equal, and none is in `invited`, because that would make two people one member.
    """
    suggestions = _Suggestions({ADMIN, *revoked, *invited, *[entry.name for entry in entries]})
    first_lines: dict[str, int] = {}
    for name, line in entries:
        place = "" if line is None else f"line {line}: "
        if not name:
            problem = "the name is missing"
        elif "pychain:" in name.lower():
            yield f"{place}this is an invitation and not a name"
            continue
        elif name == ADMIN:
            problem = f"'{ADMIN}' is the administrator's own name"
        elif not is_member_name(name):
            problem = f"{_quote(name)} is not {NAME_RULE}"
        elif name in revoked:
            problem = f"'{name}' was revoked, and stays revoked"
        elif line is not None and name in first_lines:
            problem = f"'{name}' is already in line {first_lines[name]}, and each person needs a name of their own"
        else:
            first_lines[name] = line or 0
            continue
        suggestion = suggestions.suggest(name)
        advice = "" if suggestion is None else f"; use for example '{suggestion}'"
        yield f"{place}{problem}{advice}"


class _Suggestions:
    """Makes valid names that are not taken yet."""

    def __init__(self, taken: set[str]) -> None:
        self._taken = taken
        self._numbers: dict[str, int] = {}
        """The last number that was tried with each stem."""

    def suggest(self, written: str) -> str | None:
        """Returns a free name that resembles `written`, or None if that has no Latin letter or digit."""
        before_domain = written[: 4 * MAX_NAME].partition("@")[0]
        letters = unicodedata.normalize("NFKD", before_domain.casefold().translate(_LETTERS))
        plain = "".join(each for each in letters if not unicodedata.combining(each) and each not in "'\u2019")
        name = stem = re.sub("[^a-z0-9_]+", "-", plain).strip("-_")[:MAX_NAME]
        if not stem:
            return None
        while name in self._taken:
            number = self._numbers[stem] = self._numbers.get(stem, 1) + 1
            name = f"{stem[: MAX_NAME - len(str(number))]}{number}"
        self._taken.add(name)
        return name
