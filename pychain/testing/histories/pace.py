"""Waits for the program's reactions, so that a fast program gets a quick run and a slow one still meets each step."""

from pychain.system.sleeping import sleep_blocking
from pychain.testing.histories.nodes import Nodes
from pychain.testing.loop import steady_s

POLL_S = 0.01
SHORTEST_REACTION_S = 0.09
LONGEST_REACTION_S = 5.0
MARGIN = 1.5
"""The factor between a measured reaction and the time that later ones may take."""
QUIET = 0.25
"""A reaction has ended after this part of a reaction time without a new request."""
LONGEST_BUSY = 8
"""After this many reaction times, the history goes on, although the program is still busy."""


class Pace:
    """The program reacts when it makes a request that it has not made before. A poll only repeats a request."""

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes
        self.reaction_s = SHORTEST_REACTION_S
        """How long the program may take to react to a change, if it reacts at all."""
        self._known_requests = 0
        self._measuring_since_s: float | None = None

    def begin_measuring(self) -> None:
        """Set `reaction_s` from the time until the next reaction. Call it while the program is idle."""
        self.has_reacted()
        self._measuring_since_s = steady_s()

    def end_measuring(self) -> None:
        self._measuring_since_s = None

    def has_reacted(self) -> bool:
        """Returns True if the program has made a new request since the last call."""
        self._nodes.count_requests()
        earlier, self._known_requests = self._known_requests, self._nodes.new_requests
        if earlier == self._known_requests:
            return False
        if self._measuring_since_s is not None:
            measured_s = steady_s() - self._measuring_since_s
            self.reaction_s = min(max(MARGIN * measured_s, SHORTEST_REACTION_S), LONGEST_REACTION_S)
            self.end_measuring()
        return True

    def await_reaction(self) -> None:
        """Wait until the program has reacted and has become quiet again, or for as long as it would take to react."""
        begun_s = steady_s()
        end_s = begun_s + self.reaction_s
        while steady_s() < min(end_s, begun_s + LONGEST_BUSY * self.reaction_s):
            sleep_blocking(POLL_S)
            if self.has_reacted():
                end_s = steady_s() + QUIET * self.reaction_s
