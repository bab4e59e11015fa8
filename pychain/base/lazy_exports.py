"""Lets a package export names without importing their modules at its start."""

import sys

TYPE_CHECKING = False  # importing `typing` would take longer than importing pychain
if TYPE_CHECKING:
    from collections.abc import Callable
    from types import CodeType
    from typing import Any


def lazy_exports(package: str) -> tuple[Callable[[str], Any], Callable[[], list[str]]]:
    """Returns the `__getattr__` and `__dir__` of a package that imports its exports and its submodules on first use.

    The package's `__init__.py` calls this. It exports what it imports from modules of pychain under `TYPE_CHECKING`,
    so that type checkers and running programs use the same list. `__getattr__` also provides `__all__`.
    """
    code = sys._getframe(1).f_code
    modules: dict[str, str] = {}

    def exports() -> dict[str, str]:
        if not modules:
            modules.update(_find_imports(code))
        return modules

    def load(name: str) -> Any:
        from importlib import import_module

        if name == "__all__":
            return sorted(exports())
        if name in code.co_names and name in exports():  # the first test spares a submodule's import the search
            return getattr(import_module(modules[name]), name)
        from importlib.util import find_spec

        is_package = "__path__" in vars(sys.modules[package])
        if is_package and not name.startswith("__") and find_spec(f"{package}.{name}") is not None:
            return import_module(f"{package}.{name}")
        raise AttributeError(f"module {package!r} has no attribute {name!r}")

    return load, lambda: sorted({*vars(sys.modules[package]), "__all__", *exports()})


def _find_imports(code: CodeType) -> dict[str, str]:
    """Returns the module of each name that `code` imports from a module of pychain after `if TYPE_CHECKING`.

    This reads the bytecode, because a frozen program has no source files.
    """
    from dis import get_instructions
    from itertools import dropwhile

    found, module = {}, ""
    guard = "LOAD_NAME", "TYPE_CHECKING"
    for instruction in dropwhile(lambda each: (each.opname, each.argval) != guard, get_instructions(code)):
        if instruction.opname == "IMPORT_NAME":
            module = instruction.argval
        elif instruction.opname == "IMPORT_FROM" and module.startswith("pychain."):
            found[instruction.argval] = module
    return found
