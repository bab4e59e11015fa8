"""Randomness as an argument.

`Entropy` must be unpredictable for a real node: the daemon passes in the operating system's, a simulation a seeded
one. `Random` is a small integer generator for choices that an attacker may know; nothing secret comes from it.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, Protocol, TypeVar

from pychain import native

_MASK: Final = 2**64 - 1
_STEP: Final = 0x9E3779B97F4A7C15
"""How far each number moves the state on."""
_FIRST_DRAWN: Final = 8
_MOST_DRAWN: Final = 128
"""Numbers drawn by one call of the core, which costs as much as taking fifty of them: twice as many each time, so
that a generator that is rarely used stays small."""
WAIT_BITS: Final = 56
"""Of the 64 bits of a wait, those below its mean."""

T = TypeVar("T")


class Entropy(Protocol):
    """A source of bytes for keys, peer-visible nonces, salts and batch weights."""

    def bytes(self, count: int) -> bytes:
        """`count` fresh random bytes."""
        ...


class Random:
    """SplitMix64 (Steele, Lea, Flood 2014): 64-bit state, integer output, the same on every machine and Python."""

    __slots__ = ("_ahead", "_count", "_state")

    def __init__(self, seed: int) -> None:
        self._state = seed & _MASK
        self._ahead: list[int] = []
        """Numbers drawn already, the next one last."""
        self._count = _FIRST_DRAWN

    def u64(self) -> int:
        """A uniform integer in [0, 2^64)."""
        return (self._ahead or self._draw()).pop()

    def _draw(self) -> list[int]:
        """Draw the next numbers, where none is left."""
        self._ahead += native.draws(self._state, self._count)
        self._ahead.reverse()
        self._state = (self._state + self._count * _STEP) & _MASK
        self._count = min(2 * self._count, _MOST_DRAWN)
        return self._ahead

    def waits(self, count: int) -> list[int]:
        """The results of so many calls of `exponential` with the mean 2^`WAIT_BITS`, at a fraction of the cost."""
        waits, self._state = native.waits((self._state - len(self._ahead) * _STEP) & _MASK, count)
        self._ahead.clear()
        return waits

    def below(self, bound: int) -> int:
        """A uniform integer in [0, bound), bound in 1 to 2^64; rejection keeps it unbiased."""
        while True:
            value = self.u64()
            # Only the last few values may be above the largest multiple of the bound, which costs a division to find.
            if value <= _MASK - bound or value < (1 << 64) - (1 << 64) % bound:
                return value % bound

    def unit(self) -> float:
        """A uniform float in [0, 1) from 53 bits."""
        return (self.u64() >> 11) / (1 << 53)

    def shuffled(self, items: Sequence[T]) -> list[T]:
        """The items in a uniformly drawn order (Fisher and Yates)."""
        order = list(items)
        for last in range(len(order) - 1, 0, -1):
            other = self.below(last + 1)
            order[last], order[other] = order[other], order[last]
        return order


def spread(random: Random, span_ns: int) -> int:
    """Uniform between 0.5 and 1.5 times `span_ns`."""
    return span_ns // 2 + random.below(span_ns + 1)


def exponential(random: Random, mean_ns: int) -> int:
    """Exponentially distributed with the given mean: the gaps of a Poisson process.

    Von Neumann's method ("Various techniques used in connection with random digits", 1951) needs only comparisons,
    whereas a logarithm could differ in its last bit between math libraries. A falling run of uniform numbers with odd
    length yields its first number as the fraction; each even run before it adds one whole mean.
    """
    whole = 0
    while True:
        first = last = random.u64()
        odd = True
        while (following := random.u64()) < last:
            last = following
            odd = not odd
        if odd:
            return mean_ns * ((whole << 64) + first) >> 64
        whole += 1
