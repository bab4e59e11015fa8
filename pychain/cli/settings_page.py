"""Generates docs/reference/settings.md, the reference of the settings, from the node's options."""

from __future__ import annotations

import ast
import inspect
import textwrap

from msgspec import structs

from pychain.cli.node import LAST_SECTION, SECTIONS, command
from pychain.daemon.settings import Options

HEAD = """\
# Settings

<!-- Written by `.ci/generate` from the node's options; a test compares. -->

A node takes its settings from flags, then from the environment, then from `pychain.toml` in its data directory, then
from the network's defaults. An environment variable is `PYCHAIN_` and the name in capitals (`PYCHAIN_API_PORT`), and
separates the items of a list with commas. An unknown name in the file is an error, and an unknown variable
gives a warning.
"""
_TABLE_HEAD = """\
| name | flag | default | meaning |
|---|---|---|---|
"""


def page() -> str:
    """Returns the text of docs/reference/settings.md, which has the sections of `pychain node --help`."""
    left = _format_rows()
    sections = {title: [left.pop(name) for name in names.split() if name in left] for title, names in SECTIONS.items()}
    sections[LAST_SECTION] = list(left.values())
    return HEAD + "".join(f"\n## {title}\n\n{_TABLE_HEAD}{''.join(rows)}" for title, rows in sections.items())


def _format_rows() -> dict[str, str]:
    """Returns the table row of each setting, by its name."""
    texts = field_texts(Options)
    flags = {parameter.name: max(parameter.opts, key=len) for parameter in command.params}
    rows = {}
    for field in structs.fields(Options):
        default = (
            f"`{_format_default(field.default)}`"
            if isinstance(field.default, (int, float, str)) and field.default != ""
            else ""
        )
        flag = f"`{flags[field.name]}`" if field.name in flags else ""
        meaning = texts[field.name].replace("|", r"\|")
        rows[field.name] = f"| `{field.name}` | {flag} | {default} | {meaning} |\n"
    return rows


def field_texts(cls: type) -> dict[str, str]:
    """Returns the docstring of each field of a class by field name, joined into one line."""
    # Python does not keep the docstrings of fields at run time, so they are read from the source.
    (tree,) = ast.parse(textwrap.dedent(inspect.getsource(cls))).body
    assert isinstance(tree, ast.ClassDef)
    texts = {}
    for field, text in zip(tree.body, tree.body[1:], strict=False):
        if isinstance(field, ast.AnnAssign) and isinstance(field.target, ast.Name) and isinstance(text, ast.Expr):
            texts[field.target.id] = " ".join(ast.literal_eval(text.value).split())
    return texts


def _format_default(value: object) -> str:
    """Format a default value for the table, with booleans in lower case as in TOML."""
    return str(value).lower() if isinstance(value, bool) else str(value)
