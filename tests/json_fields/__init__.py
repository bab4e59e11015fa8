"""The names and types of the fields that commands print with `--json`, and their record, `record.json`.

    python -m tests.json_fields [TOUR...]    # run these tours (default: all), and add what is new to the record

A tour (`tours.py`) runs real command lines that share their files and nodes. The record has, for each command line of
each tour, the path and the JSON type of every value that the line printed. A field may be added, but a recorded one
must stay and keep its type.
"""

import json
import re
import shlex
from collections.abc import Callable, Collection, Iterator
from contextlib import redirect_stderr, redirect_stdout
from pathlib import Path
from tempfile import TemporaryFile
from typing import Any

import pytest

from pychain.cli.main import run
from tests.support.environment import isolated_environment

type Fields = dict[str, str]
"""The types at each path, such as `{".proofs[].height": "integer"}`. Several types are joined by `|`."""
type Lines = dict[str, Fields]
"""The fields of each command line."""

RECORD = Path(__file__).with_name("record.json")
TYPES = {dict: "object", list: "array", str: "string", int: "integer", float: "float", bool: "boolean"}
NULL = "null"
MAPS = (".tips", ".messagessent", ".messagesrecv", ".features", ".mined", ".transactions")
"""The objects whose keys are data, such as hashes. The record has `*` for their keys."""
SPEEDUPS = tuple(
    f".results[]{name}"
    for name in ("", ".benchmark", ".name", ".ratio", ".baseline", ".ratio_to_fallback", ".reliable", ".text")
)
OPTIONAL = (".*", ".cycles", *SPEEDUPS)
"""The fields that may be absent: the entries of `MAPS`, and what `bench` knows only with the C core or some CPUs."""


class Recorder:
    """Runs command lines with `--json` in this process, and collects the fields that they print."""

    def __init__(self) -> None:
        self.lines: Lines = {}
        self.options = ""
        """What is appended to each command line."""

    def __call__(
        self, line: str, *values: object, codes: Collection[int] = (0,), nullable: Collection[str] = ()
    ) -> Any:
        """Run a command line. Returns the last JSON value that it printed.

        line: may end with a `# comment`, to separate the outputs of the same words in different states.
        values: replace each `{}` in the line. They are not recorded, so they may differ between runs.
        codes: the allowed exit codes. If a command prints no result, its standard error is recorded.
        nullable: the paths that may be null, depending on the machine or the timing.
        """
        words = shlex.split(line.format(*[shlex.quote(str(each)) for each in values]), comments=True)
        with TemporaryFile("w+", encoding="utf-8") as out, TemporaryFile("w+", encoding="utf-8") as err:
            with redirect_stdout(out), redirect_stderr(err):
                code = run([*words, *self.options.split(), "--json"])
            out.seek(0)
            err.seek(0)
            output, errors = out.read(), err.read()
        assert code in codes, f"`pychain {line}` exited with {code}: {errors}"
        return self.add(line, output or errors, nullable)

    def add(self, line: str, output: str, nullable: Collection[str] = ()) -> Any:
        """Collect the fields of a command line's output, which is one JSON value or several. Returns the last."""
        values = list(_parse_values(output))
        assert values, f"`pychain {line}` printed nothing"
        fields = self.lines.setdefault(line, {})
        for path, kind in _walk(values, ""):
            fields[path] = _join_types(fields.get(path, kind), kind, NULL if path in nullable else kind)
        return values[-1]


def _parse_values(text: str) -> Iterator[Any]:
    while text := text.lstrip():
        value, end = json.JSONDecoder().raw_decode(text)
        yield value
        text = text[end:]


def _walk(values: Collection[Any], path: str) -> Iterator[tuple[str, str]]:
    """Yields the path and the type of each value, and of everything in it."""
    for value in values:
        yield path or ".", TYPES.get(type(value), NULL)
        if isinstance(value, list):
            yield from _walk(value, f"{path}[]")
        elif isinstance(value, dict):
            for name, field in value.items():
                yield from _walk([field], f"{path}.{'*' if path.endswith(MAPS) else name}")


def _join_types(*types: str) -> str:
    return "|".join(sorted({kind for each in types for kind in each.split("|")}))


def run_tour(tour: Callable[[Recorder], None], directory: Path) -> Lines:
    """Run a tour with an empty directory as its home and working directory."""
    recorder = Recorder()
    with isolated_environment(directory), pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYCHAIN_PASSWORD", "correct horse")
        patch.chdir(directory)
        tour(recorder)
    return recorder.lines


def broken(before: Lines, now: Lines) -> list[str]:
    """Returns a sentence for each recorded field that is gone or has another type.

    A field that was only seen as null may have any type, because null does not show what else it can be.
    """
    found = []
    for line, fields in before.items():
        printed = now.get(line, {})
        inside_null = tuple(f"{path}." for path, kind in printed.items() if kind == NULL)
        for path, was in fields.items():
            if path in printed:
                if was not in (NULL, _join_types(was, printed[path])):
                    found.append(f"`pychain {line}` prints {path} as {printed[path]}, and not as {was}")
            elif not (path.endswith(OPTIONAL) or path.startswith(inside_null)):
                found.append(f"`pychain {line}` no longer prints {path}")
    return found


def recorded() -> dict[str, Lines]:
    """Returns the command lines of each tour."""
    found: dict[str, Lines] = json.loads(RECORD.read_text("utf-8"))
    return found


def record(tours: dict[str, Lines]) -> None:
    """Write the record, with one command line on each line."""
    text = re.sub(r"\n {3,}|\n  (?=})", " ", json.dumps(tours, indent=1))
    RECORD.write_text(f"{text}\n", "utf-8")
