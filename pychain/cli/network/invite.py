"""`pychain network invite`: print invitations."""

from __future__ import annotations

import click

from pychain.base.errors import PychainError
from pychain.cli.arguments import to_host
from pychain.cli.context import Context, common_options, pass_context
from pychain.cli.network.administration import administer, members_argument
from pychain.cli.network.directory import parse_host
from pychain.cli.network.show import own_address, own_port
from pychain.cli.output import print_json
from pychain.daemon.closed.files import invited_file, write_files
from pychain.p2p.membership.invitation import Invitation, encode_invitation
from pychain.p2p.netaddress import NetAddress


@click.command()
@common_options
@members_argument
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
    with administer(context, during_conflict=True) as admin:
        key, manifest, invited = admin.key, admin.manifest, admin.invited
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
