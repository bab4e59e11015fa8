"""Imports the files that `--miner` names.

They are not loaded as plug-ins, because a miner may use threads and clocks. It may also send its functions to other
processes, which find them by the name of their module. So a file keeps its own name if that is free, and its folder
joins `sys.path`. The folder comes last there, so that it hides no installed module.

Two versions of a miner may have equally named modules in their folders. Each must import its own, because the
comparison would otherwise time the same code twice. So each miner's turns begin by restoring its surroundings.
"""

import builtins
import os
import sys
from contextlib import ExitStack
from importlib.machinery import PathFinder
from importlib.util import find_spec
from pathlib import Path
from tempfile import TemporaryDirectory
from types import ModuleType
from typing import NamedTuple

from pychain.base.errors import ConfigError
from pychain.native.mining import forced_kernel, using_kernel
from pychain.system.plugins.files import MAX_SOURCE_BYTES, execute_module, parse_source, read_source
from pychain.system.plugins.neighbours import module_name

_ALIAS = """
__file__ = {path!a}
exec(compile(__loader__.get_data(__file__), __file__, "exec"))
"""


class MinerFile(NamedTuple):
    """A file's module and folder, and the kernel that it has forced for its miners if they use `pychain.native`."""

    module: ModuleType
    folder: Path
    kernel: str | None


class Surroundings(NamedTuple):
    """What decides the meaning of a miner's imports and relative paths. A new worker process inherits the first two."""

    directory: str
    search_path: list[str]
    modules: dict[str, ModuleType]

    def restore(self) -> None:
        os.chdir(self.directory)
        sys.path[:] = self.search_path
        sys.modules.update(self.modules)


class MinerFiles:
    """A context in which miners are imported. Its end removes their modules, and restores the working directory."""

    def __init__(self) -> None:
        self._directory = Path.cwd()
        self._search_path = [*sys.path]
        self._imported_before = {*sys.modules}
        self._cleanup = ExitStack()
        self._files: dict[Path, tuple[MinerFile, Surroundings]] = {}
        # `python -m pychain` puts the working directory first, where it would hide the modules of a miner's folder.
        self._folders = [self._directory] if any(Path(each).resolve() == self._directory for each in sys.path) else []

    def __enter__(self) -> MinerFiles:
        return self

    def __exit__(self, *_: object) -> None:
        os.chdir(self._directory)
        for file in self._files:
            for name in self.list_modules(file.parent):
                del sys.modules[name]
        sys.path[:] = self._search_path
        self._cleanup.close()

    def import_file(self, path: str) -> MinerFile:
        """Import a file once. Raises ConfigError, with the file and line, if it cannot be read or executed."""
        os.chdir(self._directory)  # an earlier miner may have left it
        absolute_path, source = read_source(path, MAX_SOURCE_BYTES)
        file = Path(absolute_path).resolve()
        self._prefer_folder(file.parent)
        if file in self._files:
            imported, surroundings = self._files[file]
            surroundings.restore()
            return imported
        name = file.stem if _is_imported_by_name(file) else self._make_alias(absolute_path)
        search_path, modules = [*sys.path], {**sys.modules}
        with using_kernel(None):
            if (module := sys.modules.get(name)) is None:
                tree = parse_source(path, source)
                module = execute_module(name, absolute_path, tree, vars(builtins), absolute_path)
            imported = MinerFile(module, file.parent, forced_kernel())
        self._files[file] = imported, self.save_surroundings(imported)
        self._refuse_hidden_modules(path, module, [each for each in sys.path if each not in search_path], modules)
        return imported

    def save_surroundings(self, file: MinerFile) -> Surroundings:
        """Returns the present surroundings, which must be those of `file`."""
        return Surroundings(os.getcwd(), [*sys.path], self.list_modules(file.folder))

    def _make_alias(self, path: str) -> str:
        """Returns a new name by which workers can import a file, whose own name is taken or has a dot."""
        name = module_name(os.fsencode(path))
        folder = self._cleanup.enter_context(TemporaryDirectory(prefix="pychain-miner-"))
        Path(folder, f"{name}.py").write_text(_ALIAS.format(path=path))
        sys.path.append(folder)
        self._cleanup.callback(sys.modules.pop, name, None)
        return name

    def _refuse_hidden_modules(
        self, path: str, module: ModuleType, added: list[str], earlier: dict[str, ModuleType]
    ) -> None:
        """Raises ConfigError if a file has got another miner's module, instead of one in a folder that it has added."""
        values = vars(module).values()
        names = {each.__name__ if isinstance(each, ModuleType) else getattr(each, "__module__", "") for each in values}
        for name in {str(each).partition(".")[0] for each in names} & earlier.keys() - self._imported_before:
            own = getattr(PathFinder.find_spec(name, added), "origin", None)
            used = getattr(sys.modules.get(name), "__file__", None)
            if own and used and not os.path.samefile(own, used):
                raise ConfigError(
                    f"{path} would import {used} instead of {own}, because another miner has imported that name. "
                    "Rename one of these modules, or move each beside its miner"
                )

    def list_modules(self, folder: Path) -> dict[str, ModuleType]:
        """Returns the entries of `sys.modules` that miners have imported from a folder."""
        modules = {}
        for name, module in [*sys.modules.items()]:
            if name.partition(".")[0] not in self._imported_before and _has_module(folder, name):
                origin = getattr(module, "__file__", None)
                if origin is None or Path(origin).resolve().is_relative_to(folder):  # a namespace package has no file
                    modules[name] = module
        return modules

    def _prefer_folder(self, folder: Path) -> None:
        """Let imports find the modules of this folder instead of equally named ones of the other folders."""
        others = [each for each in self._folders if each != folder]
        if self._folders[:1] != [folder]:
            for name in {name for other in others for name in self.list_modules(other) if _has_module(folder, name)}:
                del sys.modules[name]
        self._folders = [folder, *others]
        installed = [each for each in sys.path if Path(each).resolve() not in self._folders]
        sys.path[:] = [*installed, *map(str, self._folders)]


def _is_imported_by_name(file: Path) -> bool:
    """Returns True if `import NAME` means this file, and not another module of its name."""
    if file.stem in sys.modules:
        origin = getattr(sys.modules[file.stem], "__file__", None)
    else:
        origin = getattr(find_spec(file.stem), "origin", None) if "." not in file.stem else None
    return origin is not None and Path(origin).resolve() == file


def _has_module(folder: Path, name: str) -> bool:
    """Returns True if a folder has the module, or its top package. That may also be a compiled extension."""
    return PathFinder.find_spec(name.partition(".")[0], [str(folder)]) is not None
