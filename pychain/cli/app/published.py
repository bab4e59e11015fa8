"""Reads the published applications from the manifest in a data directory, without a node."""

from __future__ import annotations

from pychain.base.errors import ConfigError
from pychain.base.text import did_you_mean
from pychain.cli.context import Context
from pychain.cli.failures import MAX_QUOTED


def read_published(context: Context) -> dict[str, dict[int, bytes]]:
    """Returns the files of each published application by height. An open network has none."""
    from pychain.daemon.closed import is_closed

    if not is_closed(context.datadir):
        return {}
    from pychain.daemon.closed.files import read_manifest

    return {name: dict(versions) for name, versions in read_manifest(context.datadir).apps.items() if versions}


def find_published(context: Context, name: str) -> dict[int, bytes]:
    """Returns the files of a published application by height. Raises ConfigError if there is no such application."""
    from pychain.daemon.closed import is_closed

    published = read_published(context)
    if name not in published:
        known = did_you_mean(name, published) or f"; it has {', '.join(published) or 'none'}"
        advice = context.network_advice(is_closed)
        text = f"the network '{context.location.name}' has no published application '{name[:MAX_QUOTED]}'"
        raise ConfigError(text + (known if advice is None else f"; {advice}"))
    return published[name]
