"""Imports the files that `--miner` names.

They are not loaded as plug-ins, because a miner may use threads and clocks. It may also send its functions to other
processes, which find them by the name of their module. So a file keeps its own name if that is free, and its folder
joins `sys.path`. The folder comes last there, so that it hides no installed module.
"""

import builtins
import os
import sys
from importlib.util import find_spec
from pathlib import Path
from types import ModuleType
from typing import NamedTuple

from pychain.native.mining import forced_kernel, using_kernel
from pychain.system.plugins.files import MAX_SOURCE_BYTES, execute_module, parse_source, read_source
from pychain.system.plugins.neighbours import module_name


class MinerFile(NamedTuple):
    """A file's module, and the kernel that it has forced for its own miners if they build on `pychain.native`."""

    module: ModuleType
    kernel: str | None


class MinerFiles:
    """A context in which miners are imported. At its end, their modules and folders are removed again."""

    def __init__(self) -> None:
        self._search_path = [*sys.path]
        self._imported_before = {*sys.modules}
        self._files: dict[Path, MinerFile] = {}

    def __enter__(self) -> MinerFiles:
        return self

    def __exit__(self, *_: object) -> None:
        for file in self._files:
            self._forget_modules(file.parent)
        sys.path[:] = self._search_path

    def import_file(self, path: str) -> MinerFile:
        """Import a file once. Raises ConfigError, with the file and line, if it cannot be read or executed."""
        absolute_path, source = read_source(path, MAX_SOURCE_BYTES)
        file = Path(absolute_path).resolve()
        if file in self._files:
            return self._files[file]
        # Two versions of a miner may have equally named modules, and each version must import its own.
        for earlier in self._files:
            if earlier.parent != file.parent:
                self._forget_modules(earlier.parent, hidden_by=file.parent)
        sys.path.insert(len(self._search_path), str(file.parent))
        name = file.stem if _is_imported_by_name(file) else module_name(os.fsencode(file) + source)
        with using_kernel(None):
            module = sys.modules.get(name) or execute_module(name, path, parse_source(path, source), vars(builtins))
            self._files[file] = MinerFile(module, forced_kernel())
        return self._files[file]

    def _forget_modules(self, folder: Path, hidden_by: Path | None = None) -> None:
        """Remove the modules that miners have imported from a folder. With `hidden_by`, only those that it has too."""
        for name in [*sys.modules]:
            top = name.partition(".")[0]
            if (
                top in self._imported_before
                or not _has_module(folder, top)
                or not _has_module(hidden_by or folder, top)
            ):
                continue
            origin = getattr(sys.modules[name], "__file__", None)
            if origin is None or Path(origin).resolve().is_relative_to(folder):  # a namespace package has no file
                del sys.modules[name]


def _is_imported_by_name(file: Path) -> bool:
    """Returns True if `import NAME` means this file, and not another module of its name."""
    if file.stem in sys.modules:
        origin = getattr(sys.modules[file.stem], "__file__", None)
    else:
        origin = getattr(find_spec(file.stem), "origin", None) if "." not in file.stem else None
    return origin is not None and Path(origin).resolve() == file


def _has_module(folder: Path, name: str) -> bool:
    return (folder / f"{name}.py").is_file() or (folder / name).is_dir()
