"""`pychain network invite`, `revoke` and `publish`: the commands that need the secret network key."""

from __future__ import annotations

import fcntl
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

import click

from pychain.base.errors import PychainError
from pychain.base.networks import MAX_SPEC_BYTES
from pychain.chain.spec import ChainSpec, parse_spec
from pychain.chain.upgrades import first_differing_height
from pychain.cli.arguments import FilePath, to_host
from pychain.cli.context import Context, common_options, pass_context
from pychain.cli.network.directory import parse_host
from pychain.cli.network.show import own_address, own_port, report
from pychain.cli.output import print_json
from pychain.daemon.closed import NETWORK_KEY_FILE, holds_network_key, is_closed
from pychain.daemon.closed.files import invited_file, read_invited, read_membership, read_own_network_key, write_files
from pychain.p2p.membership.certificates import ADMIN, NetworkKey, is_member_name
from pychain.p2p.membership.invitation import Invitation, encode_invitation
from pychain.p2p.membership.manifest import VerifiedManifest, sign_manifest
from pychain.p2p.netaddress import NetAddress
from pychain.system.networks import SPEC_FILE
from pychain.system.reading import prefix_errors, read_text

MAX_QUOTED = 40


class _Administration(NamedTuple):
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


_members_argument = click.argument("members", nargs=-1, required=True, metavar="MEMBER...", callback=_to_members)


@click.command()
@common_options
@_members_argument
@click.option(
    "--host", metavar="HOST[:PORT]", callback=to_host, help="Where new members reach a node (default: this machine)."
)
@pass_context
def invite(context: Context, members: tuple[str, ...], host: str | None) -> None:
    """Print an invitation for each MEMBER. Send it privately, because whoever has it is that member.

    Inviting a name again prints the same code. No node needs to run.

    \b
        pychain network invite anna ben --network office
    """
    given = None if host is None else parse_host(host)
    with _administer(context) as (key, manifest, invited):
        for name in members:
            if name in manifest.revoked:
                raise PychainError(f"'{name}' was revoked, and stays revoked; choose another name")
        address = _invitation_address(context, given)
        if not invited.issuperset(members):
            write_files(context.datadir, invited_file(invited.union(members)))
    texts = [encode_invitation(Invitation(key.certify(manifest.network.genesis, name), address)) for name in members]
    if context.json:
        pairs = zip(members, texts, strict=True)
        print_json({"invitations": [{"member": name, "invitation": text} for name, text in pairs]})
    else:
        click.echo("\n".join(texts))


def _invitation_address(context: Context, given: NetAddress | None) -> NetAddress:
    """Complete the value of --host with this machine's address and the node's port."""
    address = given or own_address(context.datadir, context.spec)
    if address is None:
        raise PychainError("this machine has no network address; name a member's node with --host HOST[:PORT]")
    port = address.port or own_port(context.datadir, context.spec)
    if port == 0:
        raise PychainError("the spec has no p2p_port and no node listens here; start one, or give --host HOST:PORT")
    return NetAddress(address.host, port)


@click.command()
@common_options
@_members_argument
@pass_context
def revoke(context: Context, members: tuple[str, ...]) -> None:
    """Remove each MEMBER from the network permanently. The node must run, because it passes the change on.

    \b
        pychain network revoke anna --network office
    """
    with _administer(context) as admin:
        for name in members:
            if name not in admin.invited:
                raise PychainError(f"'{name}' was never invited; `pychain network show` lists the members")
        _submit(context, admin, admin.manifest.spec_text, admin.manifest.revoked.union(members))
    text = f"Revoked {', '.join(members)}. A node that is off now applies this when it meets another member."
    report(context, context.datadir, context.spec, text)


@click.command()
@common_options
@click.argument("file", type=FilePath(path_type=Path))
@pass_context
def publish(context: Context, file: Path) -> None:
    """Send a changed chain spec to all members, for example to announce an upgrade.

    Each node uses the new spec from its next start. The node must run, because it passes the spec on.

    \b
        pychain network publish ./office.toml --network office
    """
    text = read_text(file, MAX_SPEC_BYTES)
    with prefix_errors(file):
        spec = parse_spec(text)
    with _administer(context) as admin:
        if spec.name != context.spec.name:
            raise PychainError(f"{file} has the name '{spec.name}', and this network is '{context.spec.name}'")
        if spec.genesis_hash != admin.manifest.network.genesis:
            raise PychainError(f"{file} has another genesis hash; only [node] and [upgrades] can change")
        with prefix_errors(file):
            context.settings.check_spec(spec)
        _refuse_changed_upgrades(context, file, spec)
        _submit(context, admin, text, admin.manifest.revoked)
    report(context, context.datadir, spec, f"Published {file}. Each node uses it from its next start, this one too.")


def _refuse_changed_upgrades(context: Context, file: Path, spec: ChainSpec) -> None:
    """Raise PychainError if `spec` has other rules than the running node for a block that exists already."""
    tip = context.query_node(lambda node: node.call("getblockcount", result=int))
    # The manifest may hold a spec that awaits a restart. The chain was built under `spec.toml`.
    running = parse_spec(read_text(context.datadir / SPEC_FILE, MAX_SPEC_BYTES))
    height = first_differing_height(running.upgrades.validation_digests, spec.upgrades.validation_digests)
    # Rules for block 1 are active from the start.
    if height is not None and height <= max(tip, 1):
        raise PychainError(
            f"{file} changes the upgrades at height {height}, and the chain is at height {tip}. Keep the active "
            "upgrades as they are, and give a new one a height that leaves all members time to restart"
        )


@contextmanager
def _administer(context: Context) -> Iterator[_Administration]:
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
        yield _Administration(key, manifest, manifest.revoked.union(read_invited(datadir)))


def _submit(context: Context, admin: _Administration, spec_text: str, revoked: Iterable[str]) -> None:
    """Sign the next manifest and submit it to the running node, which stores it before it answers."""
    previous = admin.manifest
    signed = sign_manifest(admin.key, previous.network.genesis, int(time.time()), spec_text, revoked, previous).message
    context.query_node(lambda node: node.call("submitmanifest", signed.body.hex(), signed.signature.hex()))
