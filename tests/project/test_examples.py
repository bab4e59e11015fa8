"""The examples keep their word: each runs to its end by itself and prints what its first lines show."""

from __future__ import annotations

import ast
import doctest
import os
import re
import subprocess
import sys
import textwrap
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.support.concurrency import run_concurrently, selected_values

EXAMPLES = Path(__file__).parents[2] / "examples"
PROGRAMS = sorted(EXAMPLES.glob("*.py"))
PATIENCE_S = 120
"""Each takes a second or two; a busy machine may take its time."""


def shown(program: Path) -> str:
    """The output that a program's docstring promises: its indented lines, `...` for what differs from run to run."""
    documented = ast.get_docstring(ast.parse(program.read_text("utf-8"))) or ""
    return textwrap.dedent("".join(f"{line}\n" for line in documented.splitlines() if line.startswith("    ")))


Ran = tuple[subprocess.CompletedProcess[str], Path]


@pytest.fixture(scope="module")
def ran(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[[Path], Ran]]:
    """A program's end, and the directory that it ran in."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYCHAIN_")}
    folders = {program: tmp_path_factory.mktemp("example") for program in selected_values(request, "program")}

    def run(program: Path) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [sys.executable, str(program)],
            cwd=folders[program],
            env={**environment, "TMPDIR": str(folders[program])},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
            timeout=PATIENCE_S,
        )

    with run_concurrently(folders, run) as ended:
        yield lambda program: (ended(program), folders[program])


@pytest.mark.parametrize("program", PROGRAMS, ids=lambda program: program.stem)
def test_it_prints_what_it_promises(program: Path, ran: Callable[[Path], Ran]) -> None:
    done, folder = ran(program)
    assert done.returncode == 0, done.stderr
    assert done.stderr == ""
    promised = shown(program)
    assert promised
    assert doctest.OutputChecker().check_output(promised, done.stdout, doctest.ELLIPSIS), done.stdout
    assert list(folder.iterdir()) == [], "it leaves nothing behind"


def test_the_index_names_every_program() -> None:
    index = (EXAMPLES / "README.md").read_text("utf-8")
    assert sorted(re.findall(r"\]\((\w+\.py)\)", index)) == [program.name for program in PROGRAMS]
