"""A record of a program's calls in one run of a test, from which follows when the program has caught up.

A program shows no state of its own. But a poller that gets the same answer as before has nothing left to do. So the
program has caught up with a change once each of its polls has had an unchanged answer since the last new one.
Each caller has polls of its own.
"""

import re
from collections import Counter
from collections.abc import Set as AbstractSet
from typing import NamedTuple

from pychain.api.http.message import Request
from pychain.testing.explore.faults.callers import Caller
from pychain.testing.loop import steady_s

_CALL_ID = re.compile(rb'"id": ?[^,}]+')


class Call(NamedTuple):
    """One caller's use of a method or a route on one node. `text` names the method or route, and the node."""

    caller: Caller
    text: str


class Key(NamedTuple):
    """What equal requests have in common. `body` lacks the request's id."""

    call: Call
    target: bytes
    body: bytes


def key_of(call: Call, request: Request) -> Key:
    return Key(call, request.target, _CALL_ID.sub(b"", request.body))


class Traffic:
    """The server's thread writes this record, and the test's threads read it. All times are those of `steady_s`."""

    def __init__(self) -> None:
        self.requests = 0
        self.unidentified_calls = 0
        """The number of requests whose caller is being looked up, and that are not recorded yet."""
        self.open_calls = 0
        self.open_long_polls: Counter[Caller] = Counter()
        self.news = 0
        """The number of answers that differed from the previous answer to the same request."""
        self.news_s = 0.0
        """The time of the last such answer, or of the last change that the program may not have seen."""
        self.called_s: dict[Call, float] = {}
        """The time of the last request of each call."""
        self.unchanged_s: dict[Call, tuple[float, float]] = {}
        """For each poll, the times of its last two requests that got an unchanged answer, the later one first."""
        self.longest_sleep_s = 0.0
        """The longest time between two calls, or between two equal requests. It estimates the polling interval."""
        self.repeated_s: dict[Caller, float] = {}
        """The time of each caller's last request that was equal to an earlier one."""
        self._active_s: dict[Caller, float] = {}
        """The time of each caller's last request or answer."""
        self._answers: dict[Key, tuple[int, float]] = {}
        """The hash and the time of the last answer to each request."""

    def silence_s(self, caller: Caller) -> float:
        """Returns the time since a caller's last request or answer, or 0 before its first call."""
        return steady_s() - self._active_s[caller] if caller in self._active_s else 0

    def record_request(self, key: Key) -> float:
        """Count a request, and return the time of its arrival."""
        now_s = steady_s()
        idle_since_s = now_s if self.open_calls else max(self._active_s.values(), default=now_s)
        _, answered_s = self._answers.get(key, (0, idle_since_s))
        self.longest_sleep_s = max(self.longest_sleep_s, now_s - answered_s)
        if key in self._answers:
            self.repeated_s[key.call.caller] = now_s
        self.called_s[key.call] = self._active_s[key.call.caller] = now_s
        self.requests += 1
        return now_s

    def record_answer(self, key: Key, arrived_s: float, body: bytes) -> None:
        self._active_s[key.call.caller] = now_s = steady_s()
        digest = hash(_CALL_ID.sub(b"", body))
        earlier, _ = self._answers.get(key, (None, 0))
        self._answers[key] = digest, now_s
        if digest == earlier:
            self.unchanged_s[key.call] = arrived_s, self.unchanged_s.get(key.call, (0, 0))[0]
        else:
            self.news += 1
            self.news_s = now_s

    def forget_answers(self) -> None:
        self._answers = {}

    def record_change(self) -> None:
        self.news_s = steady_s()

    def has_caught_up(self, polls: AbstractSet[Call], interval_s: float, is_thorough: bool) -> bool:
        """Returns True if the program still polls, and each poll has found nothing new.

        polls: the calls that the program has repeated in an earlier run.
        interval_s: a poll that the program has not made for this long has ended.
        is_thorough: each poll must have found nothing twice, because a program may repeat a read amid its work.
        """
        since_s = self.news_s - interval_s
        running = [call for call in {*polls, *self.unchanged_s} if self.called_s.get(call, since_s) > since_s]
        return bool(running) and all(self.unchanged_s.get(call, (0, 0))[is_thorough] > self.news_s for call in running)
