"""Copies the manual into the package, so that an installation from a wheel or a git URL has it too.

Messages name its pages, and it has the files that operators install, such as the systemd service.
"""

import shutil
from pathlib import Path

from setuptools.command.build_py import build_py

PAGES_AT_THE_TOP = ("CHANGELOG.md", "SECURITY.md")
"""They are copied beside `docs`, where the manual's links expect them."""


class BuildWithManual(build_py):
    def run(self) -> None:
        super().run()
        if not self.editable_mode:  # an editable installation uses the clone's manual
            package = Path(self.build_lib, "pychain")
            shutil.copytree("docs", package / "docs", ignore=shutil.ignore_patterns("site"), dirs_exist_ok=True)
            for name in PAGES_AT_THE_TOP:
                shutil.copyfile(name, package / name)
