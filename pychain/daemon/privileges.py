"""Keeps a node that root starts from executing, as root, any code that its data directory's user has chosen.

Such a node is usual in a container with a user's volume. It stays root unless it would execute that code.
"""

import os
import sys
from dataclasses import replace
from pathlib import Path
from typing import NoReturn

from pychain.base.errors import ConfigError
from pychain.base.text import shell_path
from pychain.daemon.settings import Settings
from pychain.system.installation import ROOT
from pychain.system.networks import CODE_SETTINGS
from pychain.system.owners import User, find_unsafe_code, find_user, is_in_others_directory, is_inside, name_user
from pychain.system.reading import expand_home


def leave_root(settings: Settings) -> Settings:
    """Make this process the directory's user permanently, if root would otherwise execute that user's code.

    Returns the settings for the node. Raises ConfigError if the node cannot run as that user.
    """
    user = find_user(settings.datadir)
    if user is None:
        return refuse_others_code(settings)
    if code := _find_others_code(settings):
        _become(user, settings, list(code))
    return replace(settings, untrusted={})


def refuse_others_code(settings: Settings) -> Settings:
    """Returns the settings for a node that keeps its user. Raises ConfigError if root would execute another's code."""
    if code := _find_others_code(settings):
        if find_user(settings.datadir) is not None:
            _refuse(settings.datadir, list(code), "Run the node as the directory's user")
        name, file = next(iter(code.items()))
        paths = f"{shell_path(str(file))} {shell_path(str(file.parent))}"
        _refuse(file, [name], f"If you have checked that file, run `chown root {paths}` and `chmod go-w {paths}`")
    return replace(settings, untrusted={})


def _find_others_code(settings: Settings) -> dict[str, Path]:
    """Returns the settings through which another user of the data directory could make root execute code.

    Each has the path that this user can change.
    """
    options, datadir = settings.options, settings.datadir
    if os.geteuid() != 0:
        return {}
    found = {name: expand_home(file) for name, file in settings.untrusted.items()}
    files = {"plugins": options.plugins, "apps": options.apps}
    if find_user(datadir) is None:
        found = {name: file for name, file in found.items() if is_inside(file, datadir)}  # root has named any other
        found |= {name: file for name, paths in files.items() if (file := find_unsafe_code(datadir, paths))}
    else:
        found["published_apps"] = datadir  # it has the manifest, and the key that must have signed it
        found |= {name: datadir for name, paths in files.items() if any(map(is_in_others_directory, paths))}
    return {name: found[name] for name in CODE_SETTINGS if name in found and getattr(options, name)}


def _become(user: User, settings: Settings, names: list[str]) -> None:
    who = f"the directory's user {name_user(user.uid)}"
    paths = (sys.executable, os.path.dirname(os.__file__), os.path.join(ROOT, "pychain"), settings.datadir)
    try:
        os.setgroups([])
        os.setgid(user.gid)
        # A refusal is reported as root, because it imports modules that the user may be unable to read.
        # The check uses the real user, because before Linux 5.8 `effective_ids` lets a real root read everything.
        os.setreuid(user.uid, 0)
        unreadable = [path for path in paths if not os.access(path, os.R_OK | os.X_OK)]
        os.setreuid(0, 0)
        if not unreadable:
            os.setuid(user.uid)
    except OSError as error:
        _refuse(settings.datadir, names, f"It cannot become {who} ({error.strerror}), so start the node as that user")
    if unreadable:
        _refuse(settings.datadir, names, f"The node must run as {who}, who cannot read {unreadable[0]}")


def _refuse(path: Path, names: list[str], remedy: str) -> NoReturn:
    raise ConfigError(
        f"root does not execute the code of {', '.join(names)}, because another user can change {path}. {remedy}"
    )
