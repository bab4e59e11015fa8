"""Rates and token buckets in integers: how much of something is allowed per time."""

from __future__ import annotations

from typing import NamedTuple


class Rate(NamedTuple):
    """An allowance: `tokens` every `period_ns`, and up to `burst` at once."""

    tokens: int
    period_ns: int
    burst: int


class TokenBucket:
    """Holds up to `rate.burst` tokens and gains `rate.tokens` every `rate.period_ns`, without rounding errors.

    The level is kept in parts of a token: `period_ns` parts make one token, and `tokens` parts come in each ns.
    """

    __slots__ = ("_ceiling", "_level", "_period_ns", "_tokens", "_updated_ns")

    def __init__(self, rate: Rate, mono_ns: int, initial: int | None = None) -> None:
        """`initial` tokens, by default a full burst."""
        self._tokens, self._period_ns, burst = rate
        self._ceiling = burst * rate.period_ns
        self._level = self._ceiling if initial is None else initial * rate.period_ns
        self._updated_ns = mono_ns

    def available(self, mono_ns: int) -> int:
        """Whole tokens available now."""
        if self._level < self._ceiling:  # tokens added beyond the burst stay, but do not grow
            gained = (mono_ns - self._updated_ns) * self._tokens
            self._level = min(self._level + gained, self._ceiling)
        self._updated_ns = mono_ns
        return self._level // self._period_ns

    def next_token_ns(self, mono_ns: int) -> int:
        """Returns the time at which a whole token is available, which is `mono_ns` if one is there now."""
        self.available(mono_ns)
        return mono_ns + max(0, -((self._level - self._period_ns) // self._tokens))

    def take(self, count: int, mono_ns: int) -> bool:
        """Take `count` tokens if all are available."""
        level = self._level
        if level < self._ceiling:  # as in `available`, without a call: each message is charged twice
            level += (mono_ns - self._updated_ns) * self._tokens
            if level > self._ceiling:
                level = self._ceiling
        self._updated_ns = mono_ns
        due = count * self._period_ns
        if due > level:
            self._level = level
            return False
        self._level = level - due
        return True

    def spend(self, count: int, mono_ns: int) -> None:
        """Take tokens that are used up already, even if that leaves fewer than none."""
        self.available(mono_ns)
        self._level -= count * self._period_ns

    def add(self, count: int, mono_ns: int) -> None:
        """Put in `count` tokens at once, up to two bursts in all."""
        self.available(mono_ns)
        self._level = min(self._level + count * self._period_ns, 2 * self._ceiling)
