"""Traces of the hash rate: how the miners' total changes during a run. Runs choose one by name, or by a file."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from pychain.base.errors import ConfigError
from pychain.base.registry import Registry, Table

MAX_SECOND = 10**9
"""About 32 years. Unix times have been larger since 2001."""


class HashTrace:
    """A trace has a `name`, and says from which second on the hash rate is how many times that of the start."""

    columns = ("second", "factor")

    def __init__(self, name: str, rows: Iterable[Sequence[float]] = ()) -> None:
        self.name = name
        self.steps = [(second, factor) for second, factor in rows]
        before = 0.0
        for second, factor in self.steps:
            if second < before:
                order = f"{second:.12g} comes after {before:.12g}"
                raise ConfigError(f"the seconds of a trace are not negative, and do not decrease: {order}")
            if second >= MAX_SECOND:
                raise ConfigError(f"second {second:.12g} looks like a Unix time: count from the start of the run")
            if factor < 0:
                raise ConfigError(f"a hash rate is not negative, but the factor at second {second:.12g} is {factor:g}")
            before = second

    @property
    def first_change_s(self) -> float | None:
        """The first second at which the hash rate differs from that of the start. None if it never does."""
        return next((second for second, factor in self.steps if factor != 1), None)


HASH_TRACES: Registry[HashTrace] = Registry(
    "hash-rate trace",
    "pychain.hash_traces",
    HashTrace,
    (HashTrace("steady"),),
    table=Table(HashTrace.columns, HashTrace, percent={"factor": 1}),
)
