"""Finds, installs and builds the external programs that some tests run."""

import fcntl
import hashlib
import os
import runpy
import shlex
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterable, Sequence
from functools import cache
from pathlib import Path

import platformdirs
import pytest

from tests.support.environment import WITH_NAME_SERVER

INSTALL_TIMEOUT_S = 1800.0
DOWNLOAD_TIMEOUT_S = 300.0
_FAILED_DOWNLOADS: dict[Path, str] = {}
"""The reason for each program that could not be downloaded in this run, so that no later test waits for it again."""

_GO = "Go 1.27 or newer", "libp2p programs and clients in Go"
_NODE = "Node.js 26 or newer", "libp2p programs and clients in JavaScript"
_NAMESPACES = "network namespaces"
_BROWSER = "the explorer in a browser"
_READER = "third-party readers of the metrics"
_DEBIAN = "Debian", "Bitcoin Core's own command, and a router's miniupnpd"
PROGRAMS = {
    "apt-get": _DEBIAN,
    "cargo": ("Rust 1.100 or newer", "libp2p programs in Rust"),
    "chromedriver": ("Debian's chromium-driver", _BROWSER),
    "chromium": ("Debian's chromium", _BROWSER),
    "curl": ("Debian's curl", "the commands of the page about HTTP"),
    "dash": ("Debian's dash", "Ctrl-C in the scripts of a POSIX shell"),
    "debootstrap": ("Debian's debootstrap", "the build of the Docker image"),
    "docker-compose": ("Debian's docker-compose", "Compose's own check of the example"),
    "dpkg-deb": _DEBIAN,
    "faketime": ("Debian's faketime", "test networks at another date"),
    "firefox-esr": ("Debian's firefox-esr", "a participant's pages in Firefox"),
    "git": ("Debian's git", "which files of a data directory are staged"),
    "go": _GO,
    "ip": ("Debian's iproute2", _NAMESPACES),
    "java": ("Java 25 or newer", "clients in Java"),
    "micromamba": ("conda-forge's micromamba", "the C core as GCC compiles it for ARMv8"),
    "microsocks": ("Debian's microsocks", "a third-party SOCKS5 server"),
    "mkfs.ext4": ("Debian's e2fsprogs", "power cuts of a real file system"),
    "nft": ("Debian's nftables", _NAMESPACES),
    "nginx": ("Debian's nginx", "peers behind a reverse proxy"),
    "node": _NODE,
    "npm": _NODE,
    "prometheus": ("Debian's prometheus", _READER),
    "promtool": ("Debian's prometheus", _READER),
    "ps": ("Debian's procps", "what replaces /proc on macOS"),
    "setpriv": ("Debian's util-linux", "clients of event streams"),
    "strace": ("Debian's strace", "the check of syncs, and commands that are killed at each system call"),
    "timeout": ("GNU coreutils", "commands under a wrapper that forwards signals"),
    "tinyproxy": ("Debian's tinyproxy-bin", "peers behind an HTTP proxy"),
    "unshare": ("Debian's util-linux", _NAMESPACES),
    "zbarimg": ("Debian's zbar-tools", "scanning the cards of links"),
    "zsh": ("Debian's zsh", "the guides in the shell of a Mac"),
}
"""For each program, the package that provides it and what goes untested without it."""


class DownloadError(Exception):
    """A third-party program could not be downloaded."""


def skip_unless_installed(*programs: str) -> None:
    """Skip the test if one of `programs` is not installed. The run's summary lists each missing program once."""
    for program in programs:
        package, tested = PROGRAMS[program]
        if shutil.which(program) is None:
            pytest.skip(f"{program} is not installed, so the tests left out {tested}. It comes with {package}.")


@cache
def _find_c23_compiler(*names: str) -> str | None:
    is_supported = runpy.run_path(str(Path(__file__).resolve().parents[2] / "csrc" / "tools" / "c23.py"))[
        "is_supported"
    ]
    return next((path for path in map(shutil.which, names) if path and is_supported([path])), None)


def find_compiler() -> str | None:
    """Returns the path of the compiler that CC names, or else of `cc`. Returns None if neither supports C23."""
    return _find_c23_compiler(os.environ.get("CC", "cc"), "cc")


def find_clang() -> str | None:
    """Returns the path of a clang that supports C23, or None. Debian 12's plain `clang` is too old."""
    return _find_c23_compiler("clang-22", "clang")


def need_linux(what: str) -> None:
    """Skip the test on other systems. `what` names the feature of Linux that the test uses."""
    if sys.platform != "linux":
        pytest.skip(f"this test needs Linux for {what}")


def cached_install(name: str, sources: Iterable[Path], install: Callable[[Path], None]) -> Path:
    """Returns a directory in the user's cache that `install` has filled.

    There is one directory for each state of `sources` and each Python version. The first caller fills it, while other
    callers wait. The test is skipped if `install` raises DownloadError.

    name: begins with the language and a hyphen. Programs of one language share files, so they are built one at a time.
    """
    parts = [sys.implementation.cache_tag.encode(), *[source.read_bytes() for source in sources]]
    digest = hashlib.sha256(b"".join(parts)).hexdigest()
    target = platformdirs.user_cache_path("pychain-tests", appauthor=False) / f"{name}-{digest[:16]}"
    if target.exists():
        return target
    if target in _FAILED_DOWNLOADS:
        pytest.skip(_FAILED_DOWNLOADS[target])
    target.parent.mkdir(parents=True, exist_ok=True)
    with (target.parent / f"{name.partition('-')[0]}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not target.exists():
            with tempfile.TemporaryDirectory(dir=target.parent) as unfinished:
                staging = Path(unfinished, "staging")
                staging.mkdir()
                try:
                    install(staging)
                except DownloadError as error:
                    _FAILED_DOWNLOADS[target] = f"{name} cannot be obtained: {error}"
                    pytest.skip(_FAILED_DOWNLOADS[target])
                staging.rename(target)
    return target


def run_checked(command: Sequence[str], directory: Path, timeout_s: float = INSTALL_TIMEOUT_S) -> str:
    """Run a command that must succeed, and return its output."""
    done = subprocess.run(command, cwd=directory, capture_output=True, check=False, text=True, timeout=timeout_s)
    assert done.returncode == 0, f"{command}: {done.stdout[-2000:]}{done.stderr[-2000:]}"
    return done.stdout


def download(command: Sequence[str], directory: Path) -> None:
    """Run a package manager's command that only fetches third-party packages. Raises DownloadError if it fails.

    Our own programs are built with `run_checked`, so that a mistake in them fails the test.
    """
    try:
        done = subprocess.run(
            command,
            cwd=directory,
            env=os.environ | WITH_NAME_SERVER,
            capture_output=True,
            check=False,
            text=True,
            timeout=DOWNLOAD_TIMEOUT_S,
        )
    except subprocess.TimeoutExpired:
        raise DownloadError(f"`{shlex.join(command)}` took over {DOWNLOAD_TIMEOUT_S:g} s") from None
    if done.returncode != 0:
        output_tail = " ".join((done.stdout + done.stderr).split())[-300:]
        raise DownloadError(f"`{shlex.join(command)}` ended with {done.returncode}: {output_tail}")


def build_go(source: Path, program: Path) -> None:
    """Fetch the modules of a Go program, and build it."""
    download(["go", "mod", "download"], source)
    run_checked(["go", "build", "-o", str(program), "."], source)
