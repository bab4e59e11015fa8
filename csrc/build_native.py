"""Describe the compiled module `pychain.native._core` to cffi: its declarations are those of pychain.h."""

from __future__ import annotations

from pathlib import Path

from cffi import FFI

HERE = Path(__file__).resolve().parent
SLOWEST = ("sha256_avx512.c", "ifma.c", "sha256_avx2.c", "portable.c", "avx2.c", "sha256_shani.c", "sha256_portable.c")
"""Each takes the compiler seconds, any other tenths. They begin first, so that no CPU waits for one at the end."""


def turn(path: Path) -> tuple[int, Path]:
    return SLOWEST.index(path.name) if path.name in SLOWEST else len(SLOWEST), path


# setuptools needs paths relative to setup.py, one level up.
SOURCES = [str(path.relative_to(HERE.parent)) for path in sorted(HERE.rglob("*.c"), key=turn)]
DEPENDS = sorted(str(path.relative_to(HERE.parent)) for path in HERE.rglob("*.h"))


def declarations() -> str:
    """The declarations between the two `cffi` lines of pychain.h."""
    header = (HERE / "pychain.h").read_text(encoding="utf-8")
    return header[header.index("/* cffi: begin */") : header.index("/* cffi: end */")]


ffibuilder = FFI()
ffibuilder.cdef(declarations())
ffibuilder.set_source(
    "pychain.native._core",
    '#include "pychain.h"',
    sources=SOURCES,
    depends=DEPENDS,
    include_dirs=[HERE.name],
    # Instruction sets are attributes of single functions, so no flag here depends on the machine.
    # Python's own flags ask for debug data, half of the compiler's work and most of the module; what can be vectorised
    # is written so.
    extra_compile_args=["-std=c11", "-O2", "-g0", "-fno-tree-vectorize", "-fno-tree-slp-vectorize", "-pthread"],
    extra_link_args=["-pthread"],
    # Without a C compiler the package still installs and runs on pychain.native.reference.
    optional=True,
)
