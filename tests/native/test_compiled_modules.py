"""The modules that mypyc compiles on request. `.ci/compiled` builds them and tests the result."""

import runpy
from importlib import import_module
from pathlib import Path

MODULES = runpy.run_path(str(Path(__file__).parents[2] / "csrc" / "tools" / "compiled.py"))["MODULES"]


def test_compiled_modules_derive_exceptions_only_from_builtin_ones():
    """The garbage collector crashes on an instance of any other exception class that mypyc has compiled."""
    names = [f"pychain.{package.replace('/', '.')}.{name}" for package in MODULES for name in MODULES[package].split()]
    exceptions = [
        value
        for name in names
        for value in vars(import_module(name)).values()
        if isinstance(value, type) and issubclass(value, BaseException) and value.__module__ == name
    ]
    assert [each for each in exceptions if each.__base__.__module__ != "builtins"] == []
