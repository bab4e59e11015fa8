"""Plug-ins from users' files: `FILE.py:NAME`, or `FILE.py` for everything that the file defines.

    plugins = load_plugins(["./rules.py"], RETARGET_RULES, FORK_CHOICE_RULES)
    rulebook = Rulebook(spec, plugins)

A file is executed once per process, as a module, and may import installed packages and the modules beside it. Any
mistake in it raises `ConfigError` with a message of one line that begins with the file and line number.
"""

from pychain.system.plugins.files import Source as Source
from pychain.system.plugins.loading import (
    is_reference as is_reference,
    load_one as load_one,
    load_plugins as load_plugins,
    merge_plugins as merge_plugins,
    reload_plugin as reload_plugin,
    source_of as source_of,
)
