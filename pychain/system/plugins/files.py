"""Loads a user's plug-in file as a module, and records the line on which each of its names is defined."""

import ast
import hashlib
import os
import sys
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import module_from_spec
from pathlib import Path
from types import ModuleType
from typing import Any, NamedTuple

from pychain.base.errors import ConfigError, ImpureError
from pychain.base.signals import raise_if_signalled
from pychain.system.owners import refuse_others_file
from pychain.system.plugins.neighbours import Neighbours, module_name
from pychain.system.plugins.purity import builtins_of_plugins
from pychain.system.reading import expand_home, read_bytes

MAX_SOURCE_BYTES = 1_000_000
"""A larger file is refused before it is parsed."""


@dataclass(frozen=True, slots=True)
class UserFile:
    """A plug-in file that has been executed.

    path: the path as the user wrote it.
    digest: the SHA-256 of its source, in hex.
    lines: the line number of each public name that the file defines, not counting imports.
    end: the number of its last line.
    """

    path: str
    digest: str
    module: ModuleType
    lines: dict[str, int]
    end: int

    def failure(self, name: str, error: BaseException) -> ConfigError:
        """Returns a ConfigError with the file and line for an exception that was raised while using `name`."""
        return to_config_error(self.module, self.path, error, self.lines.get(name, self.end))


class Source(NamedTuple):
    """A plug-in file's absolute path and contents, which may have been read on another machine."""

    absolute_path: str
    content: bytes


def read_source(path: str, limit: int) -> Source:
    """Read a plug-in file. Raises ConfigError if it is unreadable or has more than `limit` bytes."""
    file = expand_home(Path(path))
    # `abspath` would remove a `..` after a link as text, and so name another file.
    return Source(os.path.join(os.path.realpath(file.parent), file.name), read_bytes(path, limit))


def read_file(path: str, given: Source | None = None) -> UserFile:
    """Execute a plug-in file as a module, unless this process or `Copy` has executed the same path and contents.

    given: the source to use in place of reading the file.

    Raises ConfigError, with the file and line, if it cannot be read, compiled or executed.
    """
    absolute_path, source = given or read_source(path, MAX_SOURCE_BYTES)
    if given is None:
        refuse_others_file(path)
    digest = hashlib.sha256(source).hexdigest()
    tree = parse_source(path, source)
    # The module's name depends on the path and the contents, so an edited file is executed again as a new module.
    name = module_name(os.fsencode(absolute_path) + source)
    names = builtins_of_plugins(importer=Neighbours(absolute_path).import_module)
    module = sys.modules.get(name) or execute_module(name, path, tree, names, absolute_path)
    return UserFile(path, digest, module, dict(_defined_names(tree.body)), source.count(b"\n") + 1)


def parse_source(path: str, source: bytes) -> ast.Module:
    """Returns the syntax tree of a file's contents. Raises ConfigError, with the file and line, for a syntax error."""
    # Python decodes its own source. It cannot read the UTF-16 of Windows PowerShell, and only mentions null bytes.
    if b"\0" in source:
        raise ConfigError(f"{path}:1: the file is not encoded as UTF-8; save it as UTF-8")
    with _report_syntax_errors(path):
        return ast.parse(source, path)


def execute_module(
    name: str, path: str, tree: ast.Module, builtins: dict[str, Any], absolute_path: str | None = None
) -> ModuleType:
    """Executes a file's syntax tree as a new module with these builtins, and adds the module to `sys.modules`.

    path: names the file in messages and tracebacks.
    absolute_path: becomes `__file__`, as under `import`. An application has none, because it is the same on all nodes.

    Raises ConfigError, with the file and line, if it cannot be compiled or executed.
    """
    with _report_syntax_errors(path):
        # `python -O` must not remove the file's assertions, because the file would then behave differently.
        code = compile(tree, path, "exec", dont_inherit=True, optimize=0)
    if absolute_path is None:
        module = ModuleType(name)
        module.__file__ = path
        # The module has no loader. Python 3.15 warns about each traceback through it if `__spec__` exists but is None.
        del module.__spec__
    else:
        spec = ModuleSpec(name, SourceFileLoader(name, absolute_path), origin=absolute_path)
        spec.has_location = True
        module = module_from_spec(spec)
    module.__dict__["__builtins__"] = builtins
    sys.modules[name] = module  # dataclasses and Structs resolve their annotations there
    try:
        exec(code, module.__dict__)
    except BaseException as error:
        # Do not leave a half-executed module for the next call to find.
        del sys.modules[name]
        raise_if_signalled(error)  # a plug-in's own `sys.exit()` is reported as its error
        if not isinstance(error, (Exception, SystemExit)):
            raise
        raise to_config_error(module, path, error, otherwise=1) from None
    return module


@contextmanager
def _report_syntax_errors(path: str) -> Iterator[None]:
    try:
        yield
    except SyntaxError as error:
        raise ConfigError(f"{path}:{error.lineno or 1}: {type(error).__name__}: {error.msg}") from None
    except (ValueError, RecursionError, MemoryError) as error:  # NUL bytes, or thousands of nested brackets
        raise ConfigError(f"{path}:1: {type(error).__name__}: {error}") from None


def to_config_error(module: ModuleType, path: str, error: BaseException, otherwise: int) -> ConfigError:
    """Convert a plug-in's exception to a one-line ConfigError that starts with the file and line.

    The line is the file's innermost one in the traceback, or `otherwise` if the file does not appear there.
    """
    frames = traceback.extract_tb(error.__traceback__)
    lines = [frame.lineno for frame in frames if frame.filename in (path, module.__file__)]
    start = f"{path}:{lines[-1] if lines else otherwise}: "
    kind = "" if isinstance(error, ConfigError) else f"{type(error).__name__}: "
    text = str(error).removeprefix(start) if isinstance(error, ImpureError) else str(error)  # it names its line itself
    return ConfigError(start + f"{kind}{text}".partition("\n")[0].removesuffix(": "))


def _defined_names(statements: list[ast.stmt]) -> Iterator[tuple[str, int]]:
    """Yields (name, line) for each public name that the statements define, including inside `if`, `try` and `with`."""
    for statement in statements:
        names: list[str] = []
        match statement:
            case ast.ClassDef(name=name) | ast.FunctionDef(name=name):
                names = [name]
            case ast.Assign(targets=targets):
                names = [target.id for target in targets if isinstance(target, ast.Name)]
            case ast.AnnAssign(target=ast.Name(id=name)):
                names = [name]
            case ast.If() | ast.Try() | ast.With():
                for block in ("body", "handlers", "orelse", "finalbody"):
                    for each in getattr(statement, block, []):
                        yield from _defined_names(each.body if isinstance(each, ast.ExceptHandler) else [each])
        yield from ((name, statement.lineno) for name in names if not name.startswith("_"))
