"""Runs a command with a prepared home and unfriendly variables, and fails if the command changes a file in that home.

The variables also give pytest a large machine with long names.

Usage: python3 .ci/unfriendly.py COMMAND...
"""

import os
import socket
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

HISTORY = "".join(f"echo {number}\n" for number in range(2000))
FILES = {
    ".bash_history": HISTORY,
    "history": HISTORY,
    ".bashrc": "exit 1\n",
    ".inputrc": "set editing-mode vi\n",
    ".netrc": "default login nobody password wrong\n",
    ".local/share/pychain/main/pychain.toml": "not TOML\n",
    "data/pychain/dev/pychain.toml": "not TOML\n",
    "node/pychain.toml": "",
}
PATHS = {
    "HOME": "",
    "BASH_ENV": ".bashrc",
    "HISTFILE": "history",
    "PYCHAIN_CONFIG": "missing.toml",
    "PYCHAIN_DATADIR": "node",
    "XDG_CACHE_HOME": ".cache",
    "XDG_CONFIG_HOME": ".config",
    "XDG_DATA_HOME": "data",
}
VARIABLES = {
    "COLUMNS": "40",
    "FORCE_COLOR": "1",
    "LC_ALL": "C",
    "LINES": "10",
    "PY_COLORS": "0",  # so that pytest's own report stays readable in a log
    "PYCHAIN_KERNEL": "unknown",
    "PYCHAIN_NETWORK": "test",
    "PYCHAIN_PASSWORD": "wrong",
    "PYCHAIN_WORLD": "virtual",
    "PYTEST_PLUGINS": "tests.support.large_machine",
    "PYTEST_XDIST_AUTO_NUM_WORKERS": "3",  # `-n auto` would believe the next line
    "PYTHON_CPU_COUNT": "192",
    "TERM": "dumb",
    "TZ": "LINT-14",
    "no_proxy": "",
    "NO_PROXY": "",
}


def read_files(home: Path) -> set[tuple[str, bytes | None]]:
    """Returns the name and the content of each file in `home` but the caches. A folder has no content."""
    paths = [path for path in home.rglob("*") if not path.is_relative_to(home / ".cache")]
    return {(str(path.relative_to(home)), path.read_bytes() if path.is_file() else None) for path in paths}


def main(command: list[str]) -> int:
    with TemporaryDirectory() as folder, socket.socket() as proxy:
        home = Path(folder)
        for name, text in FILES.items():
            (home / name).parent.mkdir(parents=True, exist_ok=True)
            (home / name).write_text(text)
        proxy.bind(("127.0.0.1", 0))  # it does not listen, so it refuses every connection
        variables = VARIABLES | {name: str(home / path) for name, path in PATHS.items()}
        for name in ("http_proxy", "https_proxy", "ALL_PROXY"):
            variables[name] = f"http://127.0.0.1:{proxy.getsockname()[1]}"
        before = read_files(home)
        code = subprocess.call(command, env=os.environ | variables, umask=0o077)
        changed = sorted({name for name, _ in before ^ read_files(home)})
    for name in changed:
        print(f"The command changed ~/{name}.")
    return 1 if changed else code


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
