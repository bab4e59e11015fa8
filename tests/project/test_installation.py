"""Installation: unsupported systems, the allowed versions of dependencies, and the CI scripts."""

import json
import os
import re
import shutil
import subprocess
import sys
import tomllib
import zipfile
from pathlib import Path

import pytest
from packaging.requirements import Requirement

from pychain.system.identity import identify

ROOT = Path(__file__).parents[2]
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]
RUN_SETUP = "import runpy; runpy.run_path('setup.py')"
INTEL_MAC = {"sys_platform": "darwin", "platform_machine": "x86_64"}


@pytest.mark.parametrize(
    ("program", "expected"),
    [
        (f"sys.version_info = (3, 9, 18); {RUN_SETUP}", "pychain needs Python 3.14 or newer; this is Python 3.9."),
        (f"sys.version_info = (3, 13, 7); {RUN_SETUP}", "rm -r .venv"),
        (f"sys.version_info = (3, 11, 2); {RUN_SETUP}", "PYENV_VERSION=3.15"),
        (f"sys.platform = 'win32'; {RUN_SETUP}", "Install it in WSL 2"),
        ("sys.platform = 'win32'; from pychain.cli import begin; begin()", "Install it in WSL 2"),
    ],
    ids=["old Python", "old environment", "pyenv", "setup on Windows", "command on Windows"],
)
def test_unsupported_system_is_refused_in_one_line(program: str, expected: str) -> None:
    program = f"import sys; sys.modules['fcntl'] = sys.modules['tomllib'] = None; {program}"
    done = subprocess.run([sys.executable, "-c", program], cwd=ROOT, capture_output=True, text=True, check=False)
    (line,) = done.stderr.splitlines()
    assert expected in line
    assert done.returncode == 1


def is_allowed(name: str, version: str, system: dict[str, str] | None = None) -> bool:
    return all(
        version in requirement.specifier
        for requirement in map(Requirement, PROJECT["dependencies"])
        if requirement.name == name and (requirement.marker is None or requirement.marker.evaluate(system))
    )


def test_intel_mac_gets_a_cryptography_version_with_a_wheel() -> None:
    assert is_allowed("cryptography", "48.0.1", INTEL_MAC)
    assert not is_allowed("cryptography", "49.0.0", INTEL_MAC)
    assert is_allowed("cryptography", "51.0.1", INTEL_MAC | {"platform_machine": "arm64"})


def test_every_dependency_is_pinned_to_its_lower_bound() -> None:
    printed = subprocess.check_output([sys.executable, ROOT / ".ci" / "lowest_versions.py"], text=True)
    pins = {(pin.name, str(pin.marker)): str(pin.specifier) for pin in map(Requirement, printed.splitlines())}
    for requirement in map(Requirement, PROJECT["dependencies"]):
        pin = pins[requirement.name, str(requirement.marker)]
        assert pin.replace("==", ">=") in map(str, requirement.specifier)


def copy_smallest_clone(clone: Path) -> list[str]:
    """Copy what a build reads. Returns the files of the package."""
    shutil.copytree(ROOT / "csrc", clone / "csrc", ignore=shutil.ignore_patterns("__pycache__"))
    for package in ("base", "system"):
        (clone / "pychain" / package).mkdir(parents=True)
    modules = ["__init__", "base/lazy_exports", "base/version", "system/core_sources", "system/first_directory"]
    sources = [f"pychain/{module}.py" for module in modules]
    (clone / "docs").mkdir()
    pages = ["CHANGELOG.md", "SECURITY.md", "docs/README.md"]
    for name in ("pyproject.toml", "setup.py", "README.md", "LICENSE", *sources, *pages):
        shutil.copy(ROOT / name, clone / name)
    return sorted([*sources, *[f"pychain/{page}" for page in pages]])


@pytest.mark.wide
def test_installation_writes_nothing_into_the_clone(tmp_path: Path) -> None:
    clone = tmp_path / "clone"
    copy_smallest_clone(clone)
    before = set(clone.rglob("*"))

    # These are pip's steps. `-I` ignores the variables that would keep bytecode out of the clone.
    for hook in ("get_requires_for_build_wheel()", "prepare_metadata_for_build_wheel('..')", "build_wheel('..')"):
        program = f"from setuptools import build_meta; build_meta.{hook}"
        subprocess.check_call([sys.executable, "-I", "-c", program], cwd=clone, env=os.environ | {"CC": "false"})

    assert set(clone.rglob("*")) == before


@pytest.mark.wide
def test_wheel_holds_no_file_of_an_earlier_build(tmp_path: Path) -> None:
    sources = copy_smallest_clone(tmp_path)
    without_compiler = {"cwd": tmp_path, "env": os.environ | {"CC": "false"}}
    (tmp_path / "pychain" / "removed.py").touch()
    subprocess.check_call([sys.executable, "setup.py", "-q", "build_py"], **without_compiler)
    (tmp_path / "pychain" / "removed.py").unlink()
    assert [*tmp_path.glob("build/lib*/pychain/removed.py")]

    build = "from setuptools.build_meta import build_wheel; build_wheel('.')"
    subprocess.check_call([sys.executable, "-c", build], **without_compiler)

    with zipfile.ZipFile(next(tmp_path.glob("*.whl"))) as wheel:
        assert sorted(name for name in wheel.namelist() if name.startswith("pychain/")) == sources


@pytest.mark.wide
def test_page_that_a_message_names_exists_after_an_installation_from_a_wheel(tmp_path: Path) -> None:
    build = f"from setuptools.build_meta import build_wheel; build_wheel({str(tmp_path)!r})"
    subprocess.check_call([sys.executable, "-I", "-c", build], cwd=ROOT, env=os.environ | {"CC": "false"})
    site = (tmp_path / "site").resolve()
    with zipfile.ZipFile(next(tmp_path.glob("*.whl"))) as wheel:
        wheel.extractall(site)
    (tmp_path / "data").symlink_to(tmp_path / "lost")

    def run(*words: str) -> str:
        command = [sys.executable, "-B", "-m", "pychain", *words]  # with an option, the tests start a new Python
        variables = os.environ | {"PYTHONPATH": str(site)}
        done = subprocess.run(command, cwd=site, env=variables, capture_output=True, text=True, check=False, timeout=60)
        return done.stdout + done.stderr

    manual = Path(json.loads(run("version", "--json"))["manual"])
    assert manual == site / "pychain" / "docs"
    for name in ("operations/pychain.service", "operations/pychain.rules.yml", "grafana/pychain.json"):
        assert (manual / name).is_file()
    message = run("node", "--network", "dev", "--datadir", str(tmp_path / "data"))
    assert f"'Replace a lost disk' in {manual}/operations/storage.md" in message


def test_each_page_that_the_source_names_is_in_the_manual() -> None:
    texts = [path.read_text("utf-8") for path in (ROOT / "pychain").rglob("*.py")]
    pages = {page for text in texts for page in re.findall(r"(?<![\w/])docs/[\w/-]+\.md", text)}
    assert pages
    assert [page for page in sorted(pages) if not (ROOT / page).is_file()] == []


@pytest.mark.wide
@pytest.mark.parametrize("is_copy", [False, True], ids=["clone", "copy of an installed clone"])
def test_editable_installation_works_in_the_folder_above_the_clone(tmp_path: Path, is_copy: bool) -> None:
    clone, site = tmp_path / "pychain", tmp_path / "site"
    copy_smallest_clone(clone)
    for file in (clone / "tests" / "__init__.py", tmp_path / "tests" / "own.py"):
        file.parent.mkdir()
        file.touch()
    if is_copy:
        shutil.copytree(clone / "pychain", clone / ".editable" / "pychain")
    build = "from setuptools.build_meta import build_editable; build_editable('..')"
    subprocess.check_call([sys.executable, "-c", build], cwd=clone, env=os.environ | {"CC": "false"})
    with zipfile.ZipFile(next(tmp_path.glob("*.whl"))) as wheel:
        wheel.extractall(site)

    # `-S` hides this environment's pychain.
    program = "import site; site.addsitedir('site'); import pychain, tests.own; print(pychain.__file__)"
    found = subprocess.check_output([sys.executable, "-S", "-c", program], cwd=tmp_path, text=True)

    assert Path(found.strip()).samefile(clone / "pychain" / "__init__.py")
    assert not [*site.glob("*.py")], "mypy cannot follow an import hook"


def run_ci(
    clone: Path, lowest: str, wide: str, last: str = "wide", **environment: str
) -> subprocess.CompletedProcess[str]:
    """Run two stages of `.ci/run` in a directory where these shell scripts replace the stages' programs."""
    shutil.copytree(ROOT / ".ci", clone / ".ci")
    shutil.copy(ROOT / "README.md", clone)
    (clone / ".venv" / "bin").mkdir(parents=True)
    for name, script in {".ci/lowest": lowest, ".venv/bin/python": wide}.items():
        (clone / name).write_text(f"#!/bin/sh\n{script}\n")
        (clone / name).chmod(0o755)
    command = [clone / ".ci" / "run", "lowest", last]
    return subprocess.run(command, env=os.environ | environment, capture_output=True, text=True, check=False)


@pytest.mark.linux("the `timeout` command")
@pytest.mark.parametrize(
    ("lowest", "wide", "code", "last_line"),
    [
        ("true", "true", 0, "Stage wide ended"),
        ("false", "true", 1, "FAILED: lowest"),
        ("true", "false", 1, "FAILED: wide"),
    ],
)
def test_each_stage_can_fail_the_run(tmp_path: Path, lowest: str, wide: str, code: int, last_line: str) -> None:
    done = run_ci(tmp_path, lowest, wide)
    assert done.returncode == code
    assert done.stdout.splitlines()[-1].startswith(last_line)


@pytest.mark.linux("the `timeout` command")
@pytest.mark.parametrize("missing", ["chromium", "chromedriver", None])
def test_browser_stage_fails_without_a_browser(tmp_path: Path, missing: str | None) -> None:
    for name in ("chromium", "chromedriver"):
        (tmp_path / name).write_text(f"#!/bin/sh\nexit {127 if name == missing else 0}\n")
        (tmp_path / name).chmod(0o755)
    done = run_ci(tmp_path, "true", "true", "browser", PATH=f"{tmp_path}:{os.environ['PATH']}")
    assert ("FAILED: browser" in done.stdout) == bool(missing) == bool(done.returncode)


@pytest.mark.wide
@pytest.mark.linux("the list of processes in /proc")
def test_hanging_stage_fails_the_run_and_is_killed(tmp_path: Path) -> None:
    done = run_ci(tmp_path, "sleep 600 & echo $! > pid; wait", "true", CI_LIMIT_S="3")
    assert done.returncode == 1
    assert "Stage lowest ran out of time." in done.stdout
    assert identify(int((tmp_path / "pid").read_text())) is None
