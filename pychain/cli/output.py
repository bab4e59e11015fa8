"""The output of commands: tables and text, JSON, and one-line errors.

The table module is imported only when it is needed, so that starting a node and printing JSON do not load it.
"""

import re
import sys
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING

import click
import msgspec

from pychain.base.text import escape_controls, is_safe_line, printable
from pychain.base.units import COIN, format_coins
from pychain.cli.manual import locate_pages
from pychain.system.files import is_standard_output
from pychain.system.streams import write_without_blocking as say_to

if TYPE_CHECKING:
    from pychain.cli.context import Context

_CONTROLS = re.compile("[\x7f-\x9f\u202a-\u202e\u2066-\u2069]")
"""Characters that JSON need not escape, although they control a terminal or the direction of its text."""
_WRITING = re.compile(
    "[\t\u0600-\u0605\u061c\u06dd\u070f\u0890\u0891\u08e2\u180e\u200b\u200e\u200f\u2060]"
    "|\U0001f3f4[\U000e0030-\U000e0039\U000e0061-\U000e007a]{3,7}\U000e007f"
)
"""Tabs, word breaks, direction marks, Arabic number signs and regions' flags, as in the explorer's `format.js`.

A memo with them is text. They are printed as escapes, because a terminal cannot confine their effect to one cell.
"""


def warn(*lines: str) -> None:
    """Print each line as a warning on standard error, with the common options added to its hints."""
    ctx = click.get_current_context(silent=True)
    for line in lines:
        shown = line if ctx is None or ctx.obj is None else ctx.obj.hide_login(ctx.obj.add_options_to_hints(line))
        note(f"warning: {locate_pages(shown)}")


def note(*lines: str) -> None:
    """Print messages on standard error, so that they do not mix with the command's result."""
    print_lines(*lines, err=True)


def print_lines(*lines: str, err: bool = False) -> None:
    """Print lines that may quote untrusted text. Line breaks and control codes within a line are escaped."""
    for line in lines:
        click.echo(escape_controls(line), err=err)


def print_text(text: str) -> None:
    """Print untrusted text that may have several lines. Its other control codes, except for tabs, are escaped."""
    click.echo(re.sub(r"[^\n\t]+", lambda part: escape_controls(part[0]), text))


def print_error(line: str) -> None:
    """Print an error as one line on standard error, with terminal control characters made harmless."""
    say_to(sys.stderr, f"pychain: {printable(line)}\n")


def print_json(value: object, *, err: bool = False) -> None:
    """Print a value as indented JSON. Characters that could control the terminal are escaped."""
    try:
        data = msgspec.json.encode(value)
    except UnicodeEncodeError:
        data = msgspec.json.encode(_encodable(msgspec.to_builtins(value)))
    text = escape_json(msgspec.json.format(data, indent=2).decode())
    encoding = getattr(sys.stderr if err else sys.stdout, "encoding", None) or "utf-8"  # the stream may be a StringIO
    try:
        text.encode(encoding)
    except UnicodeEncodeError:  # a terminal in another encoding
        from json import dumps, loads

        text = dumps(loads(text), indent=2)
    click.echo(text, err=err)


def escape_json(text: str) -> str:
    """Returns equivalent JSON without characters that could control the terminal."""
    return _CONTROLS.sub(lambda found: f"\\u{ord(found[0]):04x}", text)


def _encodable(value: object) -> object:
    """Returns `value` with the non-UTF-8 bytes of file names escaped, because JSON cannot hold them."""
    if isinstance(value, dict):
        return {key: _encodable(each) for key, each in value.items()}
    if isinstance(value, list | tuple):
        return [_encodable(each) for each in value]
    return value.encode("utf-8", "backslashreplace").decode() if isinstance(value, str) else value


def report_file(path: Path, facts: Mapping[str, object], line: str, *, json: bool) -> None:
    """Report that `path` was written: `facts` as JSON if `json` is set, otherwise `line`.

    If the file is standard output, the report goes to standard error.
    """
    err = is_standard_output(path)
    if json:
        print_json({**facts, "file": printable(str(path))}, err=err)
    else:
        click.echo(printable(line), err=err)


def print_hint(context: Context, *lines: str) -> None:
    """Print lines for people, with the common options added to the commands that they quote."""
    print_text(context.add_options_to_hints("\n".join(lines)))


def print_result(context: Context, result: object, *lines: str) -> None:
    """Print a command's result: `result` with --json, and otherwise `lines` as `print_hint` does."""
    if context.json:
        print_json(result)
    else:
        print_hint(context, *lines)


def print_fields(context: Context, fields: Mapping[str, object]) -> None:
    """Print a command's result: as an object with --json, and otherwise in two columns."""
    if context.json:
        print_json(fields)
    else:
        print_facts((name, ", ".join(value) if isinstance(value, list) else value) for name, value in fields.items())


@contextmanager
def progress(what: str, unit: str, *, has_thread: bool = True) -> Iterator[Callable[..., None]]:
    """Show a progress bar on standard error if that is a terminal.

    Yields a function to call with (done, total), and optionally with a text that replaces "DONE of TOTAL `unit`".

    has_thread: whether a thread redraws the bar. Otherwise each call does.
    """
    if not sys.stderr.isatty():
        yield lambda done, total, text="": None
        return
    from rich.console import Console
    from rich.progress import BarColumn, Progress, TextColumn, TimeRemainingColumn

    name, state = TextColumn("{task.description}", markup=False), TextColumn("{task.fields[text]},", markup=False)
    columns = name, BarColumn(), state, TimeRemainingColumn(compact=True), "left"
    with Progress(*columns, console=Console(stderr=True), transient=True, auto_refresh=has_thread) as bar:
        bar.console.show_cursor(True)  # a user's code that hangs or crashes would leave it hidden
        task = bar.add_task(printable(what), visible=False)  # until the total is known

        def show(done: float, total: float, text: str = "") -> None:
            text = text or f"{done:,.0f} of {total:,.0f} {unit}"
            bar.update(task, completed=done, total=total, text=text, visible=True, refresh=not has_thread)

        yield show


def print_facts(facts: Iterable[tuple[str, object]]) -> None:
    """Print names and values in two aligned columns."""
    from pychain.cli.table import facts_lines

    rows = [(escape_controls(name), escape_controls(str(value))) for name, value in facts]
    _print_styled(facts_lines(rows, screen_width()))


def print_table(
    columns: Sequence[str],
    rows: Iterable[Sequence[object]],
    *,
    right: Collection[str] = (),
    ids: Collection[str] = (),
    notes: Collection[str] = (),
    spare: Collection[str] = (),
) -> None:
    """Print a table with a heading. On a terminal it is fitted to the screen, and in a pipe nothing is shortened.

    right: the columns of numbers, which are aligned to the right.
    ids: the columns of hashes and addresses, which a narrow screen shortens in the middle.
    notes: the columns of long texts, which a narrow screen moves below their row.
    spare: the columns that a narrow screen omits, the last one first.
    """
    from pychain.cli.table import Column, table_lines

    cells = [[escape_controls(str(value)) for value in row] for row in rows]
    table = [
        Column(title, [row[at] for row in cells], title in right, title in ids, title in notes, title in spare)
        for at, title in enumerate(columns)
    ]
    _print_styled(table_lines(table, screen_width()))


def screen_width() -> int | None:
    """Returns the terminal's width in characters, or None if standard output is not a terminal."""
    if sys.stdout is None or not sys.stdout.isatty():
        return None
    from shutil import get_terminal_size  # shutil imports compression modules, which a node does not need

    return get_terminal_size().columns


def _print_styled(lines: Iterable[str]) -> None:
    click.echo("".join(f"{line}\n" for line in lines), nl=False)


def coins(amount: int) -> str:
    """Format an amount in base units as coins."""
    return format_coins(amount)


def counted_coins(amount: int) -> str:
    """Format an amount in base units with its noun, such as "1 coin" or "2.5 coins"."""
    return f"{format_coins(amount)} {'coin' if amount == COIN else 'coins'}"


def format_local_time(unix_s: int) -> str:
    """Format a Unix time in the local time zone."""
    return datetime.fromtimestamp(unix_s).astimezone().strftime("%Y-%m-%d %H:%M:%S %Z")


def format_table_time(unix_s: int) -> str:
    """Format a Unix time for a table: to the minute on a terminal, and in full in a pipe."""
    return format_local_time(unix_s) if screen_width() is None else format_local_time(unix_s)[: len("2026-11-20 12:00")]


def memo_text(memo_hex: str) -> str:
    """Returns a memo as text if it is printable UTF-8, and otherwise in hex."""
    try:
        decoded = bytes.fromhex(memo_hex).decode("utf-8")
    except UnicodeDecodeError:
        return memo_hex
    return decoded if all(map(is_safe_line, _WRITING.sub("", decoded).splitlines())) else memo_hex
