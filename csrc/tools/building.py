"""Builds the C core on all CPUs, allows only one build at a time in a source tree, and checks that the module loads."""

from __future__ import annotations

import ctypes
import fcntl
import logging
import os
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed
from pathlib import Path
from typing import Any

from setuptools import Extension
from setuptools.command.build_ext import build_ext

HERE = Path(__file__).resolve().parent


def usable_cpus() -> int:
    """Returns the number of CPUs that this process may run on."""
    return len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1


class BuildCore(build_ext):
    """A `build_ext` that locks the source tree.

    Two concurrent builds would link each other's half-written objects, and the module would fail only at its first
    import, long after the installation.
    """

    def run(self) -> None:
        tree = os.open(HERE, os.O_RDONLY)
        try:
            fcntl.flock(tree, fcntl.LOCK_EX)
            super().run()
        finally:
            os.close(tree)

    def build_extensions(self) -> None:
        """Runs one compiler per CPU. The sources start in the order in which the extensions list them."""
        compile_some = self.compiler.compile
        turns = {source: turn for turn, source in enumerate(s for ext in self.extensions for s in ext.sources)}
        self.parallel = usable_cpus()
        with ThreadPoolExecutor(self.parallel) as pool:

            def compile_all(sources: Sequence[str], **options: Any) -> list[str]:
                running = {
                    pool.submit(compile_some, [source], **options): source for source in sorted(sources, key=turns.get)
                }
                objects = {}
                try:
                    for done in as_completed(running):
                        objects[running[done]] = done.result()
                        self.announce(f"compiled {running[done]}, {len(objects)} of {len(sources)}", logging.INFO)
                finally:  # after a failure, cancel the compilations that have not started
                    for waiting in running:
                        waiting.cancel()
                return [path for source in sources for path in objects[source]]

            self.compiler.compile = compile_all
            super().build_extensions()

    def build_extension(self, ext: Extension) -> None:
        super().build_extension(ext)
        if "_PYTHON_HOST_PLATFORM" in os.environ:  # a cross-compiled module cannot be loaded here
            return
        try:
            ctypes.CDLL(self.get_ext_fullpath(ext.name), os.RTLD_NOW)
        except OSError as error:
            raise SystemExit(f"the C core was built, but cannot be loaded: {error}") from None
