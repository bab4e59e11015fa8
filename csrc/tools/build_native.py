"""Describe the compiled module `pychain.native._core` to cffi: its declarations are those of pychain.h."""

from __future__ import annotations

from pathlib import Path

from cffi import FFI

CSRC = Path(__file__).resolve().parents[1]
SLOWEST = ("sha256_avx512.c", "ifma.c", "sha256_avx2.c", "portable.c", "avx2.c", "sha256_shani.c", "sha256_portable.c")
"""These sources take seconds to compile, and the others tenths. They start first, so that no CPU idles at the end."""


def turn(path: Path) -> tuple[int, Path]:
    return SLOWEST.index(path.name) if path.name in SLOWEST else len(SLOWEST), path


# setuptools needs paths relative to setup.py, one level up.
SOURCES = [str(path.relative_to(CSRC.parent)) for path in sorted(CSRC.rglob("*.c"), key=turn)]
DEPENDS = sorted(str(path.relative_to(CSRC.parent)) for path in CSRC.rglob("*.h"))


def declarations() -> str:
    """Returns the declarations between the two `cffi` lines of pychain.h."""
    header = (CSRC / "pychain.h").read_text(encoding="utf-8")
    return header[header.index("/* cffi: begin */") : header.index("/* cffi: end */")]


ffibuilder = FFI()
ffibuilder.cdef(declarations())
ffibuilder.set_source(
    "pychain.native._core",
    '#include "pychain.h"',
    sources=SOURCES,
    depends=DEPENDS,
    include_dirs=[CSRC.name],
    # Instruction sets are enabled by function attributes, so no flag here depends on the machine. Python's default
    # flags request debug data, which is half of the compile time and most of the module's size. Auto-vectorisation is
    # off, because all code that benefits from it is vectorised by hand.
    extra_compile_args=["-std=c11", "-O2", "-g0", "-fno-tree-vectorize", "-fno-tree-slp-vectorize", "-pthread"],
    extra_link_args=["-pthread"],
    # Without a C compiler the package still installs and runs on pychain.native.reference.
    optional=True,
)
