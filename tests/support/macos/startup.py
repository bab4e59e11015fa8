"""Lets pychain and its tests see `sys.platform == "darwin"`. `.ci/macos` runs this at the start of each interpreter.

Libraries still see Linux, because their code for macOS is not installed.
"""

import fcntl
import os
import sys
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from types import ModuleType

NEED_THE_REAL_KERNEL = {
    "tests.fuzz.core_build",  # the linker's flags
    "tests.support.warm",  # without warm starts the run would take twice as long
}


class System(ModuleType):
    """The class of the module `sys`."""

    def __getattr__(self, name: str) -> object:
        """Without this method, Python optimises a repeated `sys.platform` so that it bypasses the property."""
        raise AttributeError(f"module 'sys' has no attribute '{name}'")

    @property
    def platform(self) -> str:
        spec = sys._getframe(1).f_globals.get("__spec__")
        name = getattr(spec, "name", "")
        is_ours = name.partition(".")[0] in ("pychain", "tests") and name not in NEED_THE_REAL_KERNEL
        actual = vars(self)["platform"]
        return "darwin" if is_ours and actual == "linux" else actual

    @platform.setter
    def platform(self, name: str) -> None:
        vars(self)["platform"] = name


class PsutilLoader(SourceFileLoader):
    """Lets psutil read the hidden /proc, because on a real Mac it asks the kernel."""

    @classmethod
    def find_spec(cls, name: str, *_: object) -> ModuleSpec | None:
        spec = PathFinder.find_spec(name) if name == "psutil" else None
        if spec is not None:
            spec.loader = cls(name, spec.origin)
        return spec

    def exec_module(self, module: ModuleType) -> None:
        super().exec_module(module)
        module.PROCFS_PATH = "//proc"


sys.__class__ = System
sys.meta_path.insert(0, PsutilLoader)
fcntl.F_FULLFSYNC = 51  # Linux refuses this command, as some volumes of a Mac do
del os.fdatasync, os.sched_getaffinity, os.sched_setaffinity
os.process_cpu_count = os.cpu_count  # on Linux it calls `sched_getaffinity`
