"""Keeps the user's files and the settings of their shell away from the tests."""

import os
import time
from contextlib import contextmanager

import pytest

SHELL_VARIABLES = (
    *("PYCHAIN_", "NOTIFY_SOCKET", "XDG_DATA_", "XDG_STATE_"),
    *("PYTHON", "PYTEST_ADDOPTS", "PYTEST_PLUGINS", "MPL", "MATPLOTLIB", "SSLKEYLOGFILE", "NETRC"),
    *("COLUMNS", "LINES", "COLORTERM", "CLICOLOR", "FORCE_COLOR", "NO_COLOR", "PY_COLORS", "TTY_", "LANG", "LC_"),
    *("BASH", "SHELLOPTS", "CDPATH", "HIST", "INPUTRC", "POSIXLY_CORRECT", "PROMPT_COMMAND", "TMOUT", "ZDOTDIR"),
    *("BROWSER", "DISPLAY", "WAYLAND_DISPLAY"),
    *("GIT_DIR", "GIT_INDEX_FILE", "GIT_WORK_TREE"),  # set in a hook of git
)
"""The prefixes of variables that would change what pychain, Python, a terminal or a shell does in a test."""
INSTALLATION_VARIABLES = ("PYTHONHOME", "PYTHONPATH", "PYTHONPYCACHEPREFIX", "PYTHONUSERBASE")
"""These stay, because a child process needs them to find the same packages."""
NO_NAME_SERVER = {"RES_OPTIONS": "attempts:0"}
"""glibc then asks no name server, even for a lookup that misses a test's mock. The hosts file still answers."""
WITH_NAME_SERVER = {"RES_OPTIONS": ""}
"""For a command that downloads packages, or that has a name server of its own."""

IMPORTED_BY_THE_ROOT = (
    "pychain.system",
    "pychain.system.first_directory",
    "pychain.base",
    "pychain.base.lazy_exports",
    "pychain.base.version",
)
"""The modules that `import pychain` loads, in order."""


@contextmanager
def isolated_environment(home, *, keep_home=False):
    """Give this process and its children the same shell on every machine, with `home` as their home directory.

    Proxies stay for downloads, but not for loopback.

    keep_home: leave HOME alone, because third-party toolchains and package managers keep their settings there. They
        also keep the name server.
    """
    with pytest.MonkeyPatch.context() as patch:
        for name in [*os.environ]:
            if name.startswith(SHELL_VARIABLES) and name not in INSTALLATION_VARIABLES:
                patch.delenv(name)
        variables = {
            "XDG_DATA_HOME": home / "data",
            "HISTFILE": home / "history",  # an interactive bash truncates this file
            "LANG": "C.UTF-8",
            "TERM": "xterm",
            "TZ": "UTC",
        }
        if not keep_home:
            variables |= {"HOME": home, "XDG_CONFIG_HOME": home / "config"} | NO_NAME_SERVER
        if (direct := os.getenv("no_proxy") or os.getenv("NO_PROXY", "")) != "*":
            variables["no_proxy"] = f"127.0.0.1,localhost,::1,{direct}".rstrip(",")
        for name, value in variables.items():
            patch.setenv(name, str(value))
        time.tzset()
        umask = os.umask(0o022)
        try:
            yield
        finally:
            os.umask(umask)
    time.tzset()
