"""The iterative Kademlia lookup: query several peers at a time for closer ones, until none are found."""

from __future__ import annotations

from collections.abc import Iterable
from enum import Enum
from typing import Final

from msgspec import Struct

from pychain.libp2p.dht_messages import Contact
from pychain.libp2p.keys import PeerId
from pychain.libp2p.routing_table import BUCKET, place_of

CONCURRENCY: Final = 10
"""Requests in flight (the specification's alpha)."""
MAX_HEARD: Final = 400
"""Candidates remembered per lookup, enough for 20 disjoint responses. The farthest are dropped first."""
MAX_ASKED: Final = 100
"""The most peers that one lookup queries, so that invented closer peers cannot keep it running."""


class _State(Enum):
    HEARD = "heard"
    ASKED = "asked"
    ANSWERED = "answered"
    FAILED = "failed"


class _Heard(Struct):
    contact: Contact
    distance: int
    state: _State = _State.HEARD


class Lookup:
    """A lookup of the peers closest to `target`. Call `answered` or `failed` for each peer that `next` returns."""

    def __init__(self, ours: PeerId, target: int, start: Iterable[Contact]) -> None:
        self._target = target
        self._ours = ours
        self._heard: dict[PeerId, _Heard] = {}
        self._asked = 0
        self.hear(start)

    def hear(self, contacts: Iterable[Contact]) -> None:
        """Add peers as candidates. If there are too many, the farthest unqueried ones are dropped."""
        for contact in contacts:
            if contact.peer != self._ours and contact.peer not in self._heard:
                self._heard[contact.peer] = _Heard(contact, place_of(contact.peer) ^ self._target)
        if len(self._heard) > MAX_HEARD:
            left = [heard for heard in self._heard.values() if heard.state is _State.HEARD]
            left.sort(key=lambda heard: heard.distance, reverse=True)
            for heard in left[: len(self._heard) - MAX_HEARD]:
                del self._heard[heard.contact.peer]

    def next(self) -> Contact | None:
        """Return the closest unqueried peer and mark it as queried, or None if no request should be sent now."""
        waiting = sum([heard.state is _State.ASKED for heard in self._heard.values()])
        if waiting >= CONCURRENCY or self._asked >= MAX_ASKED:
            return None
        for heard in self._nearest():
            if heard.state is _State.HEARD:
                heard.state = _State.ASKED
                self._asked += 1
                return heard.contact
        return None

    def answered(self, peer: PeerId, closer: Iterable[Contact]) -> None:
        """Record a queried peer's response, and add the closer peers in it as candidates."""
        self._heard[peer].state = _State.ANSWERED
        self.hear(closer)

    def failed(self, peer: PeerId) -> None:
        """Record that a queried peer was unreachable or timed out."""
        self._heard[peer].state = _State.FAILED

    @property
    def is_over(self) -> bool:
        """Whether the closest peers have all answered, or the search has asked enough."""
        states = [heard.state for heard in self._nearest()]
        return _State.ASKED not in states and (_State.HEARD not in states or self._asked >= MAX_ASKED)

    def closest(self) -> list[Contact]:
        """The closest peers that have answered."""
        return [heard.contact for heard in self._nearest() if heard.state is _State.ANSWERED]

    def _nearest(self) -> list[_Heard]:
        """The peers closest to the target that have not failed."""
        alive = [heard for heard in self._heard.values() if heard.state is not _State.FAILED]
        return sorted(alive, key=lambda heard: heard.distance)[:BUCKET]
