"""Finds out whether a compiler supports C23, in which the C core is written."""

import shlex
import subprocess
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

STANDARD = "-std=c23"
NEEDED = "GCC 14, clang 19 or Apple clang 17 (Xcode 16.3)"
"""GCC 13 lacks the flag and <stdckdint.h>, and clang 18 lacks `constexpr`. Apple clang 17 is based on clang 19."""
_NEWEST_FEATURES = "#if !__has_include(<stdckdint.h>)\n#error\n#endif\nconstexpr bool is_c23 = true;\n"


def _can_compile(command: Sequence[str], source: str) -> bool:
    # The source is a file, because a universal build for macOS reads it once for each architecture.
    with TemporaryDirectory() as folder:
        path = Path(folder, "probe.c")
        path.write_text(source, encoding="ascii")
        try:
            subprocess.run([*command, "-w", "-fsyntax-only", path], capture_output=True, check=True)
        except OSError, subprocess.CalledProcessError:
            return False
    return True


def is_supported(command: Sequence[str]) -> bool:
    """Returns whether a compiler's command accepts the features of C23 that the C core uses."""
    return _can_compile([*command, STANDARD], _NEWEST_FEATURES)


def refuse_old_compiler(command: Sequence[str]) -> None:
    """Raises SystemExit if the command compiles C, but not C23. Its own errors would not name that cause.

    A command that compiles nothing passes, so that the build shows why.
    """
    if is_supported(command) or not _can_compile(command, "int is_c;\n"):
        return
    done = subprocess.run([*command, "--version"], capture_output=True, text=True, errors="replace", check=False)
    version = done.stdout.partition("\n")[0] or shlex.join(command)
    raise SystemExit(
        f"pychain's C core needs a compiler for C23: at least {NEEDED}. This compiler is too old: {version}. "
        "Install a newer one, and repeat the command with its name in CC, as in `CC=clang-22 pip install ...`. "
        "To install without the C core, set `CC=false`; pychain then runs far slower. "
        "See docs/reference/platforms.md."
    )
