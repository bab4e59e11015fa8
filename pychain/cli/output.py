"""The output of commands: tables for people, JSON for programs, one line for an error.

The library that draws tables is imported where it is used: a node starts, and JSON is printed, without it.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING

import click
import msgspec

from pychain.base.text import is_line, printable, readable
from pychain.base.units import format_coins
from pychain.system.files import is_standard_output
from pychain.system.streams import say as say_to

if TYPE_CHECKING:
    from pychain.cli.context import Context

_CONTROLS = re.compile("[\x7f-\x9f\u202a-\u202e\u2066-\u2069]")
"""Characters that JSON need not escape, although they control a terminal or the direction of its text."""


def warn(line: str) -> None:
    """Print a warning on standard error. Text from outside cannot control the terminal."""
    note(f"warning: {line}")


def note(line: str) -> None:
    """Print a line for people on standard error, so that it does not mix with the command's result."""
    click.echo(readable(line), err=True)


def complain(line: str) -> None:
    """Report an error as one line on standard error. Text from outside cannot control the terminal."""
    say_to(sys.stderr, f"pychain: {printable(line)}\n")


def print_json(value: object, *, err: bool = False) -> None:
    """Indented JSON, whole and uncoloured."""
    try:
        data = msgspec.json.encode(value)
    except UnicodeEncodeError:
        data = msgspec.json.encode(_encodable(msgspec.to_builtins(value)))
    text = _CONTROLS.sub(lambda found: f"\\u{ord(found[0]):04x}", msgspec.json.format(data, indent=2).decode())
    encoding = getattr(sys.stderr if err else sys.stdout, "encoding", None) or "utf-8"  # a program may catch the text
    try:
        text.encode(encoding)
    except UnicodeEncodeError:  # a terminal in another encoding
        from json import dumps, loads

        text = dumps(loads(text), indent=2)
    click.echo(text, err=err)


def _encodable(value: object) -> object:
    """Escapes the bytes of file names that are not UTF-8, because JSON cannot hold them."""
    if isinstance(value, dict):
        return {key: _encodable(each) for key, each in value.items()}
    if isinstance(value, list | tuple):
        return [_encodable(each) for each in value]
    return value.encode("utf-8", "backslashreplace").decode() if isinstance(value, str) else value


def report_file(path: Path, facts: Mapping[str, object], line: str, *, json: bool) -> None:
    """Report that a file was written: facts for programs, a line for people. If the file is standard output, the report
    goes to standard error."""
    err = is_standard_output(path)
    if json:
        print_json({**facts, "file": printable(str(path))}, err=err)
    else:
        click.echo(printable(line), err=err)


def say(context: Context, result: Mapping[str, object], line: str) -> None:
    """Report what was done: as JSON, or in words, which repeat the options of the command line in what they advise."""
    if context.json:
        print_json(result)
    else:
        click.echo(context.hint(line))


@contextmanager
def progress(what: str, unit: str) -> Iterator[Callable[[float, float], None]]:
    """A progress bar on standard error, on a terminal only. Yields a function to call with the progress: done, of how
    many."""
    if not sys.stderr.isatty():
        yield lambda done, total: None
        return
    from rich.console import Console
    from rich.progress import BarColumn, Progress, TextColumn, TimeRemainingColumn

    bar = Progress(
        TextColumn("{task.description}", markup=False),
        BarColumn(),
        TextColumn("{task.completed:,.0f} of {task.total:,.0f} " + unit),
        TimeRemainingColumn(),
        console=Console(stderr=True),
        transient=True,
    )
    with bar:
        task = bar.add_task(printable(what), total=0, visible=False)  # until the total is known
        yield lambda done, total: bar.update(task, completed=done, total=total, visible=True)


def print_facts(facts: Iterable[tuple[str, object]]) -> None:
    """Names and values, one per line."""
    from pychain.cli.table import facts_lines

    _print_lines(facts_lines([(name, readable(str(value))) for name, value in facts], screen_width()))


def print_table(
    columns: Sequence[str],
    rows: Iterable[Sequence[object]],
    *,
    right: Collection[str] = (),
    ids: Collection[str] = (),
    notes: Collection[str] = (),
    spare: Collection[str] = (),
) -> None:
    """A table with a heading, whole in a pipe; on a terminal it fits the screen.

    The columns in `right` hold numbers. For a narrow screen, name those that make room: `ids` (hashes and addresses)
    are shortened in the middle, `notes` (long texts) go below their row, `spare` ones are left out, the last one first.
    """
    from pychain.cli.table import Column, table_lines

    cells = [[readable(str(value)) for value in row] for row in rows]
    table = [
        Column(title, [row[at] for row in cells], title in right, title in ids, title in notes, title in spare)
        for at, title in enumerate(columns)
    ]
    _print_lines(table_lines(table, screen_width()))


def screen_width() -> int | None:
    """Characters in a line of the terminal; None in a pipe, where programs read a row as one line, however long."""
    if sys.stdout is None or not sys.stdout.isatty():
        return None
    from shutil import get_terminal_size  # brings archives and compression, which a node does not need

    return get_terminal_size().columns


def _print_lines(lines: Iterable[str]) -> None:
    click.echo("".join(f"{line}\n" for line in lines), nl=False)


def coins(amount: int) -> str:
    """An amount for people."""
    return format_coins(amount)


def moment(unix_s: int) -> str:
    """A Unix time in the local zone."""
    return datetime.fromtimestamp(unix_s).astimezone().strftime("%Y-%m-%d %H:%M:%S %Z")


def table_moment(unix_s: int) -> str:
    """A Unix time in a table: to the minute on a terminal, where space is short; whole in a pipe."""
    return moment(unix_s) if screen_width() is None else moment(unix_s)[: len("2026-11-20 12:00")]


def memo_text(memo_hex: str) -> str:
    """A memo as text if it is text, in one line or several; otherwise in hex."""
    try:
        decoded = bytes.fromhex(memo_hex).decode("utf-8")
    except UnicodeDecodeError:
        return memo_hex
    return decoded if all(map(is_line, decoded.splitlines())) else memo_hex
