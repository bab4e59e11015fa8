"""Runs the example notebook cell by cell inside an event loop, as Jupyter does, and checks how recordings are
displayed.
"""

import ast
import asyncio
import inspect
import json
from pathlib import Path
from typing import Any

import pytest

from tests.netview.recorded import recorded

NOTEBOOK = Path(__file__).parents[2] / "examples" / "forks.ipynb"


async def run_cells(cells: list[str]) -> list[Any]:
    """Run the cells in one namespace, and return the value of each cell's last line."""
    namespace: dict[str, Any] = {}
    values = []
    for cell in cells:
        tree = ast.parse(cell)
        last = tree.body[-1]
        assert isinstance(last, ast.Expr), "each cell must end with an expression"
        tree.body[-1] = ast.copy_location(ast.Assign([ast.Name("_", ast.Store())], last.value), last)
        code = compile(ast.fix_missing_locations(tree), "cell", "exec", flags=ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
        result = eval(code, namespace)
        if inspect.isawaitable(result):
            await result
        values.append(namespace["_"])
    return values


@pytest.mark.wide
def test_example_notebook_runs() -> None:
    notebook = json.loads(NOTEBOOK.read_text("utf-8"))
    cells = ["".join(cell["source"]) for cell in notebook["cells"] if cell["cell_type"] == "code"]
    figures, recording, text, tips = asyncio.run(run_cells(cells))
    assert figures.taken_back > 0
    assert "<iframe srcdoc=" in recording._repr_html_()
    assert "messages announced or delivered a block" in text
    assert tips[0].height == 2
    assert tips[0] == tips[1]


def test_recording_rows_form_a_time_series() -> None:
    recording = recorded("partition", blocks=3, transfers=0).recording
    tips = recording.rows("tip")
    assert tips[-1].keys() == {"at", "node", "height", "left"}
    assert {row["node"] for row in tips} == {f"n{index}" for index in range(6)}
    assert [row["at"] for row in tips] == sorted(row["at"] for row in tips)
    assert repr(recording).startswith("<Recording of partition, ")


@pytest.mark.wide
def test_recording_converts_to_a_data_frame() -> None:
    import pandas

    frame = recorded("partition", blocks=3, transfers=0).recording.frame("tip")
    assert isinstance(frame, pandas.DataFrame)
    assert frame["height"].max() >= 3
