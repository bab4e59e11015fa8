"""Type checkers find the public names."""

import subprocess
import sys
from importlib import import_module
from pathlib import Path

import pytest

from tests.surface import PUBLIC_PACKAGES, SINGLE_NAMES


@pytest.mark.wide
def test_imports_of_all_promised_names_pass_mypy(tmp_path):
    packages = [f"pychain.{package}" for package in PUBLIC_PACKAGES]
    names = [(package, name) for package in packages for name in import_module(package).__all__]
    names += [f"pychain.{name}".rpartition(".")[::2] for name in SINGLE_NAMES]
    lines = [f"from {module} import {name} as name_{n}" for n, (module, name) in enumerate(names)]
    (tmp_path / "program.py").write_text("\n".join(lines))
    options = ["--strict", "--follow-imports=silent", f"--cache-dir={tmp_path}", str(tmp_path / "program.py")]
    command = [sys.executable, "-m", "mypy", *options]
    done = subprocess.run(command, cwd=Path(__file__).parents[2], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout
