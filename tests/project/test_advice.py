"""Each command that a message or a help text quotes exists, with the options that it is given there."""

import ast
import re
from pathlib import Path

import click
import pytest

import pychain
from pychain.api.names import METHODS
from pychain.cli.context import Context
from pychain.cli.main import cli

pytestmark = pytest.mark.wide


def texts_of_the_source():
    """Yields each string with its place. A formatted value becomes `X`."""
    for file in Path(pychain.__file__).parent.rglob("*.py"):
        for node in ast.walk(ast.parse(file.read_text("utf-8"))):
            if isinstance(node, ast.JoinedStr):
                parts = [each.value if isinstance(each, ast.Constant) else "X" for each in node.values]
                yield f"{file.name}:{node.lineno}", "".join(parts)
            elif isinstance(node, ast.Constant) and isinstance(node.value, str):
                yield f"{file.name}:{node.lineno}", node.value


def find_fault(line):
    """Returns the first word of a command line that `pychain` would refuse, or None."""
    command, words = cli, line.split()[1:]
    while isinstance(command, click.Group) and words and re.fullmatch(r"[a-z][a-z-]*", words[0]):
        word = words.pop(0)
        command = command.get_command(click.Context(command), "rpc" if word in METHODS and word != "stop" else word)
        if command is None:
            return word
    if words and "X" in words[0] and isinstance(command, click.Group):
        return None
    known = {"--help", *[name for each in command.params for name in (*each.opts, *each.secondary_opts)]}
    return next((word for word in re.findall(r"(?<!\S)--[a-z][a-z0-9-]*", line) if word not in known), None)


@pytest.mark.parametrize(("words", "fault"), [("pay", "pay"), ("send --to X", "--to"), ("send --yes", None)])
def test_unknown_command_or_option_is_found(words, fault):
    assert find_fault(f"pychain wallet {words}") == fault


def test_quoted_commands_exist_with_their_options():
    context = Context({"network": "lab", "datadir": "a"})
    quoted = {
        (place, line)
        for place, text in texts_of_the_source()
        for line in re.findall(r"`(pychain [^`]*)`", context.add_options_to_hints(text))
    }
    assert len(quoted) > 100
    assert [(place, line) for place, line in sorted(quoted) if find_fault(line)] == []
