"""The API's view of a closed network's members, compared with this node."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Annotated, Literal

from msgspec import Meta, Struct

from pychain.api.context import Context
from pychain.p2p.clocks import clock_tolerance_s
from pychain.p2p.messages import AppDigest, MemberReport, printable

if TYPE_CHECKING:
    from pychain.p2p.membership.attendance import Sighting

_PYCHAIN_AGENT = re.compile(r"/pychain:([^/]+)/")
SHOWN_VERSION = 40
"""The most characters of a member's version or user agent."""


class MemberView(Struct, kw_only=True):
    """One member. A value that is not known is null, and that of an offline member is from when it was last seen."""

    name: str
    known: Annotated[
        Literal["self", "direct", "indirect", "unknown"],
        Meta(description="whether this is our own node, we saw it ourselves, others reported it, or nobody has"),
    ] = "unknown"
    via: Annotated[str | None, Meta(description="the member that relayed an indirect report")] = None
    revoked: bool = False
    online: bool = False
    last_seen: Annotated[int | None, Meta(description="Unix time by this node's clock, null if never")] = None
    height: int | None = None
    clock_offset: Annotated[int | None, Meta(description="the seconds by which its clock is ahead of ours")] = None
    version: Annotated[str | None, Meta(description="its pychain version, or another program's user agent")] = None
    manifest_serial: int | None = None
    clock_agrees: bool | None = None
    manifest_agrees: bool | None = None
    rules_agree: Annotated[bool | None, Meta(description="whether it runs with our upgrades")] = None
    apps_agree: Annotated[bool | None, Meta(description="whether it runs our applications, with our digests")] = None


class MembersView(Struct, kw_only=True):
    """This node, the invited and revoked names, and every other member that was seen. Empty on an open network."""

    members: list[MemberView]


def members_view(context: Context) -> MembersView:
    """Returns all members in the order of their names. Raises PychainError if the invited names cannot be read."""
    queries, now = context.queries, context.clock.now()
    ours, manifest = queries.own_report(), queries.manifest
    if ours is None or manifest is None:
        return MembersView(members=[])
    revoked = sorted(manifest.revoked)
    views = {name: MemberView(name=name) for name in (*context.process.invited(), *revoked)}
    views |= {name: _sighting_view(context, each, ours) for name, each in queries.sightings(now).items()}
    for name in revoked:
        views[name].revoked, views[name].online = True, False
    own = views[ours.name] = _compare(context, ours, ours)
    own.known, own.last_seen, own.apps_agree = "self", now.wall_s, True
    return MembersView(members=[views[name] for name in sorted(views)])


def _sighting_view(context: Context, sighting: Sighting, ours: MemberReport) -> MemberView:
    view = _compare(context, sighting.report, ours)
    view.known = "direct" if sighting.via is None else "indirect"
    view.via, view.last_seen = sighting.via, sighting.seen_s
    return view


def _compare(context: Context, report: MemberReport, ours: MemberReport) -> MemberView:
    """Returns the view of a report, without its origin."""
    offset_s, pychain = report.clock_offset_s, _PYCHAIN_AGENT.match(report.agent)
    return MemberView(
        name=report.name,
        online=report.online,
        height=report.height,
        clock_offset=offset_s,
        version=printable(report.agent if pychain is None else pychain[1], SHOWN_VERSION),
        manifest_serial=report.manifest_serial,
        clock_agrees=None if offset_s is None else abs(offset_s) <= clock_tolerance_s(context.spec.max_future_s),
        manifest_agrees=None if report.manifest_digest is None else report.manifest_digest == ours.manifest_digest,
        rules_agree=None if report.rules_digest is None else report.rules_digest == ours.rules_digest,
        apps_agree=None if report.apps is None else _do_apps_agree(context, report.apps),
    )


def _do_apps_agree(context: Context, digests: tuple[AppDigest, ...]) -> bool | None:
    """Compare a member's applications with ours. Returns None if that needs a block that we have not executed."""
    theirs = {each.name: each for each in digests}
    if sorted(theirs) != sorted(app.name for app in context.apps):
        return False
    pairs = [(app.follower.digest_at(theirs[app.name].block), theirs[app.name].digest) for app in context.apps]
    if any(ours not in (None, other) for ours, other in pairs):
        return False
    return None if any(ours is None for ours, _ in pairs) else True
