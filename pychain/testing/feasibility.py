"""Finds the steps of a fault schedule that can never happen, as far as that can be known before the run."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from pychain.devnet.topology import Links
from pychain.testing.steps import TAIL_S, Lag, Schedule, end_s, first_due_s

Obstacle = tuple[int, str, str]
"""Why a step cannot happen: (index of the step, the offending key, the reason)."""


def impossible_steps(schedule: Schedule, links: Links, *, is_endless: bool) -> Iterator[Obstacle]:
    """Yields an obstacle for each step that can never happen. The schedule's values must already be validated.

    is_endless: the run ends only at a `stop` step, as in a served simulation.
    """
    if not is_endless or any(step.stop for step in schedule.at):
        yield from _steps_after_the_end(schedule)
    yield from _invalid_partitions(schedule)
    linked = dict.fromkeys(links)
    for number, step in enumerate(schedule.at):
        if step.lag is not None and (why := _lag_obstacle(step.lag, linked, schedule.topology)):
            yield number, "lag", why
    yield from _steps_on_killed_nodes(schedule)


def _steps_after_the_end(schedule: Schedule) -> Iterator[Obstacle]:
    """Yields an obstacle for each step that is due after the time or height at which the run stops."""
    last_s = end_s(schedule)
    has_stop = any(step.stop for step in schedule.at)
    last_height = min([step.height for step in schedule.at if step.stop and step.height is not None], default=None)
    for number, step in enumerate(schedule.at):
        due_s = first_due_s(step)
        if due_s is not None and last_s is not None and due_s > last_s:
            why = "" if has_stop else f", {TAIL_S:g} s after the last `time`, because no step has `stop = true`"
            yield number, "time" if step.time else "every", f"this never happens: the run stops at {last_s:g} s{why}"
        if step.height is not None and last_height is not None and step.height > last_height:
            yield number, "height", f"this never happens: the run stops at height {last_height}"


def _invalid_partitions(schedule: Schedule) -> Iterator[Obstacle]:
    """Yields an obstacle for each partition with overlapping groups, and one if no partition cuts any link."""
    whole, has_cut = [], False
    for number, step in enumerate(schedule.at):
        if step.partition is None:
            continue
        groups = [dict.fromkeys(group) for group in step.partition if group]
        for node, count in Counter(node for group in groups for node in group).items():
            if count > 1:
                yield number, "partition", f"node {node} is in two groups"
        # Nodes in no group form a group of their own, so the partition cuts something unless its first group has all
        # nodes.
        if groups and len(groups[0]) < schedule.nodes:
            has_cut = True
        else:
            whole.append(number)
    if whole and not has_cut:  # after a real partition, one group of all nodes joins them again
        yield whole[0], "partition", "all nodes are in one group, so nothing is cut: write groups such as [[0], [1, 2]]"


def _lag_obstacle(lag: Lag, linked: dict[tuple[int, int], None], topology: str) -> str | None:
    """Returns why `lag` does not match the network's links, or None if it does."""
    if lag.between is None:
        return None if linked else "this network has no links"
    one, other = sorted(lag.between)
    if one == other:
        return f"`between` names node {one} twice"
    if (one, other) not in linked:
        return f"nodes {one} and {other} have no link in topology '{topology}'"
    if lag.to not in (None, one, other):
        return f"`to` is node {lag.to}, but the link is between nodes {one} and {other}"
    return None


def _steps_on_killed_nodes(schedule: Schedule) -> Iterator[Obstacle]:
    """Yields an obstacle for each step that resumes, pauses or reorganises on a node that is certainly killed by
    then.
    """
    # Only steps with a `time` have a known order. A node that any other step restarts may be running at any moment, so
    # it never counts as killed.
    unknown = {node for step in schedule.at if step.time is None for node in step.restart}
    timed = [(first_due_s(step), step.stop, number) for number, step in enumerate(schedule.at) if step.time is not None]
    killed: set[int] = set()
    for _, _, number in sorted(timed):
        step = schedule.at[number]
        # A step acts in the order resume, restart, kill, pause, reorg. So `resume` sees the nodes killed before this
        # step.
        blocked = [("resume", node) for node in step.resume if node in killed and node not in step.restart]
        killed = (killed - {*step.restart}) | ({*step.kill} - unknown)
        blocked += [("pause", node) for node in step.pause if node in killed]
        if step.reorg is not None and step.reorg.on is not None and step.reorg.on in killed:
            blocked.append(("reorg", step.reorg.on))
        for key, node in blocked:
            yield number, key, f"node {node} has been killed by then: `restart` starts it again"
