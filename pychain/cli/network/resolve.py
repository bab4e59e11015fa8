"""`pychain network resolve`: merge the manifests from different copies of the administrator's directory."""

from __future__ import annotations

from collections import Counter
from pathlib import Path
from typing import Any

import click

from pychain.base.errors import ConfigError, PychainError
from pychain.chain.address import encode_address
from pychain.chain.spec import parse_spec
from pychain.cli.context import Context, common_options, pass_context
from pychain.cli.network.administration import Administration, administer
from pychain.cli.network.member_chains import SeenMember, seen_members, stranded_members
from pychain.cli.network.show import report
from pychain.cli.output import warn
from pychain.p2p.membership.manifest import VerifiedManifest
from pychain.p2p.membership.manifest_set import ManifestSet
from pychain.p2p.membership.merging import decide
from pychain.p2p.membership.parts import ACCOUNT, APP, SPEC
from pychain.p2p.membership.signing import Change
from pychain.system.files import make_directory, write_whole
from pychain.system.networks import SPEC_FILE

SET_ASIDE_DIRECTORY = "set-aside"
"""Keeps the specs and applications that lost against another value, in a directory for each manifest."""


@click.command()
@common_options
@click.option("--unpublish", multiple=True, metavar="APP", help="Leave out an application, if all do not fit together.")
@pass_context
def resolve(context: Context, unpublish: tuple[str, ...]) -> None:
    """Merge conflicting manifests, after an outdated copy of the administrator's directory has signed one.

    All revocations, accounts, applications and upgrades stay. Where two copies have changed the same thing, the value
    that most members use stays, and the other one is saved in the data directory. The node must run.

    \b
        pychain network resolve --network office
    """
    with administer(context, during_conflict=True) as admin:
        manifest = admin.manifest
        if not manifest.has_conflict:
            report(context, context.datadir, context.spec, "This node knows no conflict, so nothing was signed.")
            return
        if unknown := [name for name in unpublish if name not in manifest.apps]:
            raise ConfigError(f"--unpublish: no application '{unknown[0]}' is published")
        members = seen_members(context)
        height = max([1, *(member.height or 0 for member in members)])
        decided, overruled = decide(manifest, _rank(admin, members), height)
        notes = [_set_aside(context, part, loser) for part, loser in overruled]
        try:
            signed = admin.sign(Change(decided=decided, apps=dict.fromkeys(unpublish, ())))
        except PychainError as error:
            advice = "Save an application with `pychain app export`, and leave it out with --unpublish APP"
            raise PychainError(f"the manifests do not fit into one: {error}. {advice}") from None
        reach = admin.send(signed)
    for line in notes:
        warn(context.add_options_to_hints(line))
    lines = [f"Merged {len(manifest.all)} manifests. {reach.sentence}", *_describe_result(manifest, decided)]
    report(context, context.datadir, context.spec, "\n".join(lines), reach.members)


def _rank(admin: Administration, members: list[SeenMember]) -> list[VerifiedManifest]:
    """Sort the manifests, the best first.

    The members' chains count most, because those members that have disconnected this node at an upgrade cannot vote.
    Next comes how many connected members had a manifest first. The serial comes last, because a clock may be wrong.
    """
    manifests = admin.manifest.all
    stranded = stranded_members(members, [each.spec_text for each in manifests])
    firsts = Counter(peer.manifests[0] for peer in admin.connected_members() if peer.manifests)
    return sorted(manifests, key=lambda each: (len(stranded[each.spec_text]), -firsts[each.id.hex()], each.serial))


def _set_aside(context: Context, part: str, manifest: VerifiedManifest) -> str:
    """Save a value that does not stay, if it is a spec or an application, and return a sentence about it."""
    value = manifest.parts.values.get(part)
    directory = context.datadir / SET_ASIDE_DIRECTORY / f"{manifest.serial}-{manifest.id[:4].hex()}"
    name = part.partition("/")[2]
    if part == SPEC:
        _save(directory / SPEC_FILE, manifest.spec_text.encode())
        return (
            "two copies have published different chain specs. One stays, and gets those upgrades of the other that are "
            f"still to come. The other is saved as {directory / SPEC_FILE}"
        )
    if value and part.startswith(ACCOUNT):
        address = encode_address(context.spec.hrp, value)
        return (
            f"two copies have given the name '{name}' to different addresses, and {address} loses it. "
            f"`pychain network name NAME {address}` gives that address another name"
        )
    if value and part.startswith(APP):
        for height, file in value:
            _save(directory / name / f"{name}@{height}.py", file)
        return f"two copies have changed the application '{name}'. The other list is saved in {directory / name}"
    return f"two copies have changed '{name}', and the change in manifest {manifest.serial} is dropped"


def _save(path: Path, content: bytes) -> None:
    make_directory(path.parent)
    write_whole(path, content)


def _describe_result(manifest: ManifestSet, decided: dict[str, Any]) -> list[str]:
    """Returns lines with the revoked names and the heights of the upgrades, for the administrator to check."""
    lines = [f"Revoked: {', '.join(sorted(manifest.revoked)) or 'nobody'}"]
    try:
        upgrades = parse_spec(decided.get(SPEC, manifest.spec_text)).upgrades
    except ConfigError:  # the spec needs a newer pychain
        return lines
    return [*lines, f"Upgrades at the heights: {', '.join(str(each.height) for each in upgrades.adopted) or 'none'}"]
