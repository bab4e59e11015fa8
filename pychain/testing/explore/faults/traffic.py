"""A record of a program's calls in one run of a test, from which follows when the program has caught up.

A program shows no state of its own. But a poller that gets the same answer as before has nothing left to do. So the
program has caught up with a change once each of its polls has had an unchanged answer since the last new one.
"""

import re
from collections.abc import Set as AbstractSet

from pychain.api.http.message import Request
from pychain.testing.loop import steady_s

_CALL_ID = re.compile(rb'"id": ?[^,}]+')

type Key = tuple[str, bytes, bytes]
"""What equal requests have in common: the name of the call with its node, the target, and the body without its id."""


def key_of(call: str, request: Request) -> Key:
    return call, request.target, _CALL_ID.sub(b"", request.body)


class Traffic:
    """The server's thread writes this record, and the test's threads read it. All times are those of `steady_s`."""

    def __init__(self) -> None:
        self.requests = 0
        self.open_calls = 0
        self.open_long_polls = 0
        self.first_request_s = 0.0
        self.news = 0
        """The number of answers that differed from the previous answer to the same request."""
        self.news_s = 0.0
        """The time of the last such answer, or of the last change that the program may not have seen."""
        self.called_s: dict[str, float] = {}
        """The time of the last request of each call."""
        self.unchanged_s: dict[str, tuple[float, float]] = {}
        """For each poll, the times of its last two requests that got an unchanged answer, the later one first."""
        self.longest_sleep_s = 0.0
        """The longest time between two calls, or between two equal requests. It estimates the polling interval."""
        self.repeated_s = 0.0
        """The time of the last request that was equal to an earlier one."""
        self._active_s = 0.0
        self._answers: dict[Key, tuple[int, float]] = {}
        """The hash and the time of the last answer to each request."""

    @property
    def silence_s(self) -> float:
        """For how long the program has had no open call. It is 0 before the first call."""
        return steady_s() - self._active_s if self.requests and not self.open_calls else 0

    def record_request(self, key: Key) -> float:
        """Count a request, and return the time of its arrival."""
        now_s = steady_s()
        _, answered_s = self._answers.get(key, (0, now_s if self.open_calls else self._active_s or now_s))
        self.longest_sleep_s = max(self.longest_sleep_s, now_s - answered_s)
        self.first_request_s = self.first_request_s or now_s
        if key in self._answers:
            self.repeated_s = now_s
        self.called_s[key[0]] = self._active_s = now_s
        self.requests += 1
        return now_s

    def record_answer(self, key: Key, arrived_s: float, body: bytes) -> None:
        self._active_s = now_s = steady_s()
        digest = hash(_CALL_ID.sub(b"", body))
        earlier, _ = self._answers.get(key, (None, 0))
        self._answers[key] = digest, now_s
        if digest == earlier:
            self.unchanged_s[key[0]] = arrived_s, self.unchanged_s.get(key[0], (0, 0))[0]
        else:
            self.news += 1
            self.news_s = now_s

    def forget_answers(self) -> None:
        self._answers = {}

    def record_change(self) -> None:
        self.news_s = steady_s()

    def has_caught_up(self, polls: AbstractSet[str], interval_s: float, is_thorough: bool) -> bool:
        """Returns True if the program still polls, and each poll has found nothing new.

        polls: the calls that the program has repeated in an earlier run.
        interval_s: a poll that the program has not made for this long has ended.
        is_thorough: each poll must have found nothing twice, because a program may repeat a read amid its work.
        """
        since_s = self.news_s - interval_s
        running = [call for call in {*polls, *self.unchanged_s} if self.called_s.get(call, since_s) > since_s]
        return bool(running) and all(self.unchanged_s.get(call, (0, 0))[is_thorough] > self.news_s for call in running)
