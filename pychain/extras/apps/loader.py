"""Loads an application's file. It is executed like a plug-in, but each load makes a new copy of the module.

Any mistake in the file raises ConfigError with one line that begins with `FILE:LINE: `.
"""

import ast
import builtins
import hashlib
import io
import os
import sys
from collections.abc import Callable, Iterator
from types import ModuleType
from typing import Any, NamedTuple

from pychain.base.errors import ConfigError
from pychain.extras.apps.declared import DeclarationError, Place
from pychain.extras.apps.definition import Definition, LoadedFile, define_application
from pychain.extras.apps.faults import Faults, watch_faults
from pychain.system.plugins.files import MAX_SOURCE_BYTES, execute_module, parse_source, to_config_error
from pychain.system.plugins.purity import Guards, builtins_of_plugins
from pychain.system.plugins.settings import FileSettings
from pychain.system.reading import read_bytes
from pychain.system.thread_lock import Lock

_GUARDS = Guards(
    randomness="derive the value from `tx.txid`, or let the caller pass it",
    clock="use `tx.height` or `tx.time`",
    waiting="store a deadline, and compare it with `tx.height`",
    allows_timing=False,
)
_LOADING = Lock()
"""Copies of one file have the same module name, which is in `sys.modules` while the file is executed."""


class AppFile(NamedTuple):
    """An application's file: its path as the user wrote it, and its contents."""

    path: str
    content: bytes

    @property
    def sha256(self) -> str:
        """The SHA-256 of the contents, in hex."""
        return hashlib.sha256(self.content).hexdigest()


def read_application(path: str | os.PathLike[str]) -> AppFile:
    """Reads an application's file without executing it. Raises ConfigError if it is unreadable or too large."""
    return AppFile(os.fspath(path), read_bytes(os.fspath(path), MAX_SOURCE_BYTES))


def load_application(file: AppFile, hrp: str, *, log: Callable[[str], None] | None = None) -> Definition:
    """Executes a file as a new module, and returns its application. Raises ConfigError if the file has a mistake.

    hrp: the address prefix of the network.
    log: receives each line that the code prints. Without it, the code prints to standard output.
    """
    settings = FileSettings()
    with settings.applied(keeps_changes=True):
        tree = parse_source(file.path, file.content)
        lines = dict(_declaration_lines(tree))
        faults: Faults = {}
        names = builtins_of_plugins(_GUARDS, _import_module) | watch_faults(tree, faults)
        if log:
            names["print"] = _print_to(log)
        module = _execute_copy(file, tree, names)
        loaded = LoadedFile(file.path, vars(module), faults, lines, settings.applied)
        try:
            return define_application(loaded, hrp)
        except DeclarationError as error:
            raise ConfigError(loaded.explain(error)) from None
        except Exception as error:  # inspecting the file's objects can run its code
            raise to_config_error(module, file.path, error, otherwise=1) from None


def _import_module(name: str, globals: Any, locals: Any, fromlist: Any, level: int) -> ModuleType:
    """Import like `__import__`, but find the modules of this package below `pychain.apps`, where they were up to 0.18.

    A published file is signed, so a member cannot correct its imports.
    """
    if fromlist and name.startswith("pychain.apps."):
        name = name.replace("pychain.", "pychain.extras.", 1)
    return builtins.__import__(name, globals, locals, fromlist, level)


def _execute_copy(file: AppFile, tree: ast.Module, names: dict[str, Any]) -> ModuleType:
    """Executes the file with these builtins, as a module that does not stay in `sys.modules`."""
    name = f"pychain_app_{file.sha256[:16]}"
    with _LOADING:
        try:
            module = execute_module(name, file.path, tree, names)
        except ConfigError as error:
            if isinstance(error.__context__, ModuleNotFoundError):
                raise ConfigError(f"{error}; import only the standard library and pychain.apps") from None
            raise
        del sys.modules[name]
    return module


def _declaration_lines(tree: ast.Module) -> Iterator[tuple[Place, int]]:
    """Yields the line of each class, of its members, and of their parameters."""
    for cls in ast.walk(tree):
        if not isinstance(cls, ast.ClassDef):
            continue
        yield (cls.name,), cls.lineno
        for member in cls.body:
            match member:
                case ast.AnnAssign(target=ast.Name(id=name)) | ast.Assign(targets=[ast.Name(id=name)]):
                    yield (cls.name, name), member.lineno
                case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name):
                    yield (cls.name, name), member.lineno
                    parameters = [each for each in ast.walk(member.args) if isinstance(each, ast.arg)]
                    yield from (((cls.name, name, each.arg), each.lineno) for each in parameters)


def _print_to(log: Callable[[str], None]) -> Callable[..., None]:
    """Returns a replacement for `print` that passes each line to `log`."""

    def print_lines(*values: object, file: Any = None, **options: Any) -> None:
        if file not in (None, sys.stdout, sys.stderr):
            builtins.print(*values, file=file, **options)
            return
        text = io.StringIO()
        builtins.print(*values, file=text, **options)
        for line in text.getvalue().splitlines():
            log(line)

    return print_lines
