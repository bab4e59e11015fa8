"""Checks that the application files of a node fit together, and loads them in this process where that is wanted."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

from pychain.apps.definition import Definition
from pychain.apps.loader import load_application, read_application
from pychain.base.errors import ConfigError


def check_distinct(named: Iterable[tuple[str, str]]) -> None:
    """Raise ConfigError if two of these (application name, path) pairs have the same name."""
    paths: dict[str, str] = {}
    for name, path in named:
        if name in paths:
            raise ConfigError(
                f"{path}:1: the application '{name}' is also defined by {paths[name]}; rename or drop one"
            )
        paths[name] = path


def load_files(paths: Sequence[str], hrp: str, log: Callable[[str], None] = lambda line: None) -> list[Definition]:
    """Load a node's applications in this process, for a simulated node or to check them before nodes are started.

    Raises ConfigError if a file does not load. `log` receives the lines that the code prints.
    """
    definitions = [load_application(read_application(path), hrp, log=log) for path in paths]
    check_distinct(zip([each.name for each in definitions], paths, strict=True))
    return definitions
