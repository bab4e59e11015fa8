"""Runs the Dockerfile's stages without a container engine, each in a minimal Debian root.

The root stands for `python:3.14-slim`. It has what that image has, except that its Python is the one of these tests.
No other program of this machine is visible in it, so a step fails if the Dockerfile forgets to install one.
"""

import os
import re
import shutil
import ssl
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.programs import DownloadError, download
from tests.support.users import require_other_users

ROOT = Path(__file__).parents[2]
BASE_IMAGE, DEBIAN, BASE_PACKAGES = "python:3.14-slim", "trixie", "ca-certificates,netbase,tzdata"
"""The image, with its release of Debian and the packages that https://github.com/docker-library/python keeps in it."""
PYTHON_FOLDER = Path(sys.base_prefix).resolve()
INDEX_VARIABLES = ("PIP_INDEX_URL", "http_proxy", "https_proxy", "no_proxy")
"""What this machine may need to reach the package indexes."""
PATIENCE_S = 900
"""For a build of the C core, or an installation of packages, on a busy machine."""
ENTER = """
root=$1 python=$2 user=$3
shift 3
mount -t proc proc "$root/proc"
mount --rbind /dev "$root/dev"
mount --bind -o ro "$python" "$root$python"
exec chroot --userspec="$user" "$root" env -i "$@"
"""
MAKE_BLOCKS = """
export PYCHAIN_NETWORK=dev
pychain node --no-live --p2p-port 0 --api-port 0 &
trap 'kill $!' EXIT
until test -e /data/ready.json; do kill -0 $!; sleep 0.1; done
pychain mine 3
pychain chain info
trap - EXIT
kill -TERM $!
wait $!
"""


class Stage:
    """The file system of one stage, with the user and the variables of its next step."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.user = "root"
        self.variables = {name: os.environ[name] for name in INDEX_VARIABLES if name in os.environ}
        self.variables |= {"PATH": "/usr/local/bin:/usr/sbin:/usr/bin", "PIP_CERT": "/etc/index.crt"}

    def run(self, script: str) -> str:
        """Runs a shell script that must succeed, and returns its output."""
        enter = ["unshare", "--mount", "sh", "-ec", ENTER, "enter", str(self.root), str(PYTHON_FOLDER), self.user]
        command = [*enter, *map("=".join, self.variables.items()), "sh", "-ec", script]
        done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_S, check=False)
        assert done.returncode == 0, f"{script}\n{done.stdout[-3000:]}{done.stderr[-3000:]}"
        return done.stdout


@pytest.fixture
def folder(tmp_path: Path) -> Iterator[Path]:
    """Returns a folder whose `base` stands for the base image. It is deleted afterwards, because it grows to 1 GB."""
    require_other_users()
    if subprocess.run(["unshare", "--mount", "true"], capture_output=True, check=False).returncode:
        pytest.skip("this process may not mount file systems")
    if PYTHON_FOLDER.is_relative_to("/usr"):
        pytest.skip("this Python shares its folder with the system's programs, so it cannot be lent alone")
    base = tmp_path / "base"
    try:
        download(["debootstrap", "--variant=minbase", f"--include={BASE_PACKAGES}", DEBIAN, str(base)], tmp_path)
    except DownloadError as error:
        pytest.skip(f"Debian cannot be obtained: {error}")
    shutil.copy(ssl.get_default_verify_paths().cafile or "/etc/ssl/certs/ca-certificates.crt", base / "etc/index.crt")
    (base / PYTHON_FOLDER.relative_to("/")).mkdir(parents=True, exist_ok=True)
    Stage(base).run(f"{Path(sys.executable).resolve()} -m venv /usr/local")
    yield tmp_path
    shutil.rmtree(tmp_path)


def copy_context(target: Path) -> None:
    """Copies the files that `.dockerignore` allows to `target`."""
    lines = (ROOT / ".dockerignore").read_text("utf-8").splitlines()
    patterns = [line for line in lines if line and not line.startswith("#")]
    assert patterns[0] == "*"
    unwanted = shutil.ignore_patterns(*(line.removeprefix("**/") for line in patterns if line.startswith("**/")))
    target.mkdir()
    for name in (line[1:] for line in patterns if line.startswith("!")):
        source = ROOT / name
        if source.is_dir():
            shutil.copytree(source, target / name, ignore=unwanted)
        else:
            shutil.copy(source, target)


def build_image(folder: Path) -> Stage:
    """Follows the Dockerfile, and returns its last stage."""
    text = (ROOT / "Dockerfile").read_text("utf-8").replace("\\\n", "")
    defaults = dict(re.findall(r"^ARG (\w+)=(.*)$", text, re.MULTILINE))
    for line in text[text.index("\nFROM ") :].splitlines():
        match line.split():
            case ["FROM", image, *name]:
                assert image == BASE_IMAGE
                stage = Stage(folder / (name[-1] if name else "image"))
                subprocess.check_call(["cp", "--archive", folder / "base", stage.root])
            case ["ARG", name]:
                stage.variables[name] = defaults[name]
            case ["ENV", *pairs]:
                stage.variables.update(pair.split("=", 1) for pair in pairs)
            case ["USER", user]:
                stage.user = user
            case ["RUN", *_]:
                stage.run(line.removeprefix("RUN "))
            case ["COPY", ".", target]:
                copy_context(stage.root / target.lstrip("/"))
            case ["COPY", origin, source, target]:
                earlier = folder / origin.removeprefix("--from=")
                shutil.copytree(earlier / source.lstrip("/"), stage.root / target.lstrip("/"))
    return stage


@pytest.mark.long
@pytest.mark.linux("a root of Debian")
@pytest.mark.needs("debootstrap", "unshare")
@pytest.mark.timeout(3 * PATIENCE_S)
def test_image_builds_with_only_what_it_installs_and_runs_a_node(folder: Path) -> None:
    image = build_image(folder)

    (wheel,) = (image.root / "wheels").glob("pychain*")
    assert "-cp314-abi3-" in wheel.name
    configuration = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))
    for command in configuration["tool"]["cibuildwheel"]["test-command"]:
        image.run(command)
    assert re.search(r"^height +3 *$", image.run(MAKE_BLOCKS), re.MULTILINE)
