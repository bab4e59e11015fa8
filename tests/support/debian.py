"""Unpacks Debian packages into a directory, so that tests can run their programs without installing them."""

from __future__ import annotations

import tempfile
from pathlib import Path

from tests.support.programs import download, finished

NEEDS = ("apt-get", "dpkg-deb")
_SOURCE = """Types: deb
URIs: http://deb.debian.org/debian
Suites: {suite}
Components: main
Signed-By: /usr/share/keyrings/debian-archive-keyring.gpg
"""


def unpack(place: Path, suite: str, *packages: str) -> None:
    """Unpack packages of the Debian release `suite`, without their dependencies."""
    with tempfile.TemporaryDirectory() as name:
        apt = Path(name)
        (apt / "lists" / "partial").mkdir(parents=True)
        (apt / "cache" / "archives" / "partial").mkdir(parents=True)
        (apt / "its.sources").write_text(_SOURCE.format(suite=suite))
        places = {
            "Dir::Etc::sourcelist": apt / "its.sources",
            "Dir::Etc::sourceparts": "-",
            "Dir::State::lists": apt / "lists",
            "Dir::Cache": apt / "cache",
        }
        command = ["apt-get", "-q", *(f"-o{option}={value}" for option, value in places.items())]
        download([*command, "update"], apt)
        download([*command, "download", *packages], apt)
        for package in sorted(apt.glob("*.deb")):
            finished(["dpkg-deb", "--extract", str(package), str(place)], apt)


def command(place: Path, program: str) -> list[str]:
    """Returns a command that runs an unpacked program with the unpacked libraries, for which it was built."""
    loader = next(place.glob("usr/lib/*/ld-linux*"))
    return [str(loader), "--library-path", str(loader.parent), str(place / program)]
