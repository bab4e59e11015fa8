"""What the commands that need the secret network key share."""

from __future__ import annotations

import fcntl
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple

import click

from pychain.base.errors import PychainError
from pychain.cli.context import Context
from pychain.daemon.closed import NETWORK_KEY_FILE, holds_network_key, is_closed
from pychain.daemon.closed.files import read_invited, read_membership, read_own_network_key
from pychain.p2p.membership.certificates import ADMIN, NetworkKey, is_member_name
from pychain.p2p.membership.manifest import VerifiedManifest

MAX_QUOTED = 40


class Administration(NamedTuple):
    """The contents of the administrator's directory. `invited` includes the revoked names."""

    key: NetworkKey
    manifest: VerifiedManifest
    invited: frozenset[str]


def _to_members(ctx: click.Context, parameter: click.Parameter, names: tuple[str, ...]) -> tuple[str, ...]:
    """Click callback that validates the names of members other than the administrator."""
    for name in names:
        if name == ADMIN:
            raise click.BadParameter(f"'{ADMIN}' is the administrator's own name", ctx, parameter)
        if not is_member_name(name):
            rule = "1 to 32 of a-z, 0-9, '_' and '-', beginning with a letter or a digit"
            raise click.BadParameter(f"'{name[:MAX_QUOTED]}' is not {rule}", ctx, parameter)
    return names


members_argument = click.argument("members", nargs=-1, required=True, metavar="MEMBER...", callback=_to_members)


@contextmanager
def administer(context: Context) -> Iterator[Administration]:
    """Read the administrator's directory, and keep other commands from using its key until the block ends.

    Without the lock, two commands could build on the same manifest, and the second would undo the first.
    """
    datadir, name = context.datadir, context.spec.name
    if not is_closed(datadir):
        advice = "it is not closed here" if context.location.is_chosen else "select your network with --network"
        advice = context.network_advice() or advice
        raise PychainError(f"there is no network key for '{name}' in {datadir}; {advice}")
    if not holds_network_key(datadir):
        raise PychainError(f"there is no network key in {datadir}; only the administrator of '{name}' can do this")
    with (datadir / NETWORK_KEY_FILE).open("rb") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        member, manifest = read_membership(datadir)
        key = read_own_network_key(datadir, member)
        yield Administration(key, manifest, manifest.revoked.union(read_invited(datadir)))
