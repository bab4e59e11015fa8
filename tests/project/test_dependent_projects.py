"""Other projects can depend on pychain as docs/guides/install.md describes, in a clean environment."""

import os
import re
import shutil
import subprocess
import threading
from collections.abc import Iterator
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from tests.support.environment import WITH_NAME_SERVER
from tests.support.output import read_blocks

pytestmark = [pytest.mark.wide, pytest.mark.timeout(900)]

ROOT = Path(__file__).parents[2]
PAGE = (ROOT / "docs" / "guides" / "install.md").read_text("utf-8")
_, DOCTOR, TEST_RUN = [block for block in read_blocks(PAGE) if block.kind == "sh by-hand"]
PATIENCE_S = 800


def typed(commands: str, directory: Path) -> str:
    """Runs the commands with an empty home directory and a clean environment, and returns their output."""
    path = [folder for folder in os.environ["PATH"].split(":") if not Path(folder, "pychain").exists()]
    kept = {name: value for name, value in os.environ.items() if not name.startswith(("PYTEST_", "VIRTUAL"))}
    words = ["bash", "-euxc", commands]
    environment = {**kept, "HOME": str(directory), "PATH": ":".join(path), **WITH_NAME_SERVER}
    done = subprocess.run(
        words, cwd=directory, env=environment, capture_output=True, text=True, check=False, timeout=PATIENCE_S
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.fixture
def address(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Serves a clone of the repository over HTTP, and returns its URL."""
    directory = tmp_path_factory.mktemp("served")
    subprocess.run(["git", "clone", "-q", "--bare", ROOT, directory / "pychain"], check=True)
    subprocess.run(["git", "update-server-info"], cwd=directory / "pychain", check=True)
    handler = partial(SimpleHTTPRequestHandler, directory=str(directory))
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}/pychain"
        server.shutdown()


def test_project_can_depend_on_the_repository_url(address: str, tmp_path: Path) -> None:
    for name, text in re.findall(r"^```\w+ file=(\S+)\n(.*?)^```$", PAGE, re.MULTILINE | re.DOTALL):
        (tmp_path / name).write_text(text.replace("https://git.example/pychain", address))
    printed = typed(TEST_RUN.text, tmp_path)
    assert printed.count("1 passed") == 2
    assert TEST_RUN.shown.find_difference(printed) is None

    # The node's usual ports may be taken on this machine.
    printed = typed(f"export PYCHAIN_P2P_PORT=0 PYCHAIN_API_PORT=0\n{DOCTOR.text}", tmp_path)
    assert DOCTOR.shown.find_difference(printed) is None


def test_exchange_example_installs_as_a_separate_project(tmp_path: Path) -> None:
    clone = tmp_path / "pychain"
    subprocess.run(["git", "clone", "-q", ROOT, clone], check=True)
    shutil.copytree(ROOT / "examples" / "exchange", clone / "examples" / "exchange", dirs_exist_ok=True)
    commands = "python3 -m venv .venv\n. .venv/bin/activate\npip install -r requirements.txt\npytest"
    assert "23 passed" in typed(commands, clone / "examples" / "exchange")
