"""Identifies the running pychain code, for results and for comparing the machines of a cluster."""

import hashlib
from functools import cache
from pathlib import Path

from msgspec import Struct

from pychain.base.version import __version__


class Code(Struct, frozen=True):
    """The program that a process runs: its version, and a digest of its sources."""

    version: str
    digest: str

    def __str__(self) -> str:
        return f"pychain {self.version}" + (f" ({self.digest[:8]})" if self.digest else "")


@cache
def own_code() -> Code:
    """Returns the version of this process's pychain, and a digest of its Python source files."""
    folder = Path(__file__).parents[2]
    digest = hashlib.sha256()
    for path in sorted(folder.rglob("*.py")):
        content = path.read_bytes()
        digest.update(f"{path.relative_to(folder).as_posix()}\0{len(content)}\0".encode() + content)
    return Code(__version__, digest.hexdigest())
