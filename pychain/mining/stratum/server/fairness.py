"""Fair shares between hosts: whose line is served next, and which connection leaves when all places are taken.

Both are for the sum of all connections, so that nothing one host does keeps another's miner out. Pure data structures.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from enum import IntEnum
from typing import Generic, TypeVar

Member = TypeVar("Member")


class Turns(Generic[Member]):
    """Members that wait to be served. Hosts take turns, and so do the members of each host."""

    def __init__(self) -> None:
        self._hosts: OrderedDict[str, deque[Member]] = OrderedDict()

    def __bool__(self) -> bool:
        return bool(self._hosts)

    def add(self, host: str, member: Member) -> None:
        """Let a member wait; it must not be waiting already."""
        self._hosts.setdefault(host, deque()).append(member)

    def next(self) -> Member:
        """The member whose turn it is. KeyError if nobody waits."""
        host, members = self._hosts.popitem(last=False)
        member = members.popleft()
        if members:
            self._hosts[host] = members
        return member


class Standing(IntEnum):
    """The rank of a connection by what it has shown so far; the lowest are evicted first."""

    CONNECTED = 0
    LOGGED_IN = 1
    WORKING = 2
    """A share was accepted."""


class Places(Generic[Member]):
    """The open connections by host and standing, for eviction."""

    def __init__(self) -> None:
        self._hosts: dict[str, tuple[dict[Member, None], ...]] = {}
        """For each host and standing, its connections, the oldest first."""

    def enter(self, host: str, member: Member) -> None:
        """A new connection."""
        self._hosts.setdefault(host, tuple({} for _ in Standing))[Standing.CONNECTED][member] = None

    def rise(self, host: str, member: Member, standing: Standing) -> None:
        """It has shown this now."""
        groups = self._hosts[host]
        if member not in groups[standing]:
            _remove(groups, member)
            groups[standing][member] = None

    def leave(self, host: str, member: Member) -> None:
        """A connection ended."""
        groups = self._hosts[host]
        _remove(groups, member)
        if not any(groups):
            del self._hosts[host]

    def evicted_for(self, host: str) -> Member | None:
        """The connection that gives its place to a new one from `host`; None if the new one is refused.

        It is of the host with the most connections: the oldest of those that have shown least. A miner that works loses
        its place only to a host that has at least two connections fewer."""
        largest = max(self._hosts, key=self._count, default=None)
        if largest is None:
            return None
        standing, group = next((standing, group) for standing, group in enumerate(self._hosts[largest]) if group)
        fairer = self._count(largest) > self._count(host) + 1
        return next(iter(group)) if fairer or standing < Standing.WORKING else None

    def _count(self, host: str) -> int:
        return sum(len(group) for group in self._hosts.get(host, ()))


def _remove(groups: tuple[dict[Member, None], ...], member: Member) -> None:
    for group in groups:
        group.pop(member, None)
