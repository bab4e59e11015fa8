"""The modules that mypyc compiles on request. `.ci/compiled` builds them and tests the result."""

import ast
import runpy
from importlib import import_module
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
MODULES = runpy.run_path(str(ROOT / "csrc" / "tools" / "compiled.py"))["MODULES"]
NAMES = [f"pychain.{package.replace('/', '.')}.{name}" for package in MODULES for name in MODULES[package].split()]


def test_compiled_modules_derive_exceptions_only_from_builtin_ones():
    """The garbage collector crashes on an instance of any other exception class that mypyc has compiled."""
    exceptions = [
        value
        for name in NAMES
        for value in vars(import_module(name)).values()
        if isinstance(value, type) and issubclass(value, BaseException) and value.__module__ == name
    ]
    assert [each for each in exceptions if each.__base__.__module__ != "builtins"] == []


@pytest.mark.wide
def test_no_plain_class_derives_from_a_compiled_one():
    """Only the compiled build would fail, and only when it creates an instance."""
    compiled = {ROOT / f"{name.replace('.', '/')}.py" for name in NAMES}
    for path in sorted(set((ROOT / "pychain").rglob("*.py")) - compiled):
        nodes = list(ast.walk(ast.parse(path.read_bytes())))
        bases = {ast.unparse(base) for node in nodes if isinstance(node, ast.ClassDef) for base in node.bases}
        imports = [node for node in nodes if isinstance(node, ast.ImportFrom) and node.module in NAMES]

        assert bases.isdisjoint(alias.asname or alias.name for node in imports for alias in node.names), path
