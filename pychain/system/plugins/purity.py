"""Chance, clocks and threads of the machine, which a plug-in may not use: two runs of one seed would differ, and two
nodes would disagree about a block.

A user's file imports these modules without the functions that bring them in. Using one fails, and the error names the
line. Clocks for measuring (`time.perf_counter`) and generators with a seed (`random.Random(7)`) stay.
"""

from __future__ import annotations

import builtins
import datetime
import importlib
import random
import sys
from collections.abc import Callable
from types import ModuleType
from typing import Any, NoReturn

from pychain.base.errors import ImpureError

_CHANCE = "takes chance from the machine: use `host.random`, or `random.Random` with a seed"
_CLOCK = "reads the machine's clock: use `host.now`, or the times in headers"
_THREAD = "runs at a time of its own: use `host.after`"
_IMPURE = {
    "os": {"urandom": _CHANCE, "getrandom": _CHANCE},
    "secrets": dict.fromkeys(("token_bytes", "token_hex", "token_urlsafe", "randbelow", "randbits", "choice"), _CHANCE),
    "threading": {"Thread": _THREAD, "Timer": _THREAD},
    "time": dict.fromkeys(("time", "time_ns", "monotonic", "monotonic_ns"), _CLOCK) | {"sleep": _THREAD},
    "uuid": {"uuid1": _CHANCE, "uuid4": _CHANCE},
}
"""Module -> the names in it that are refused, and why."""


def builtins_of_plugins() -> dict[str, Any]:
    """The built-in names for a user's file, whose imports are pure."""
    return {**vars(builtins), "__import__": _import}


def _import(name: str, globals: Any = None, locals: Any = None, fromlist: Any = (), level: int = 0) -> ModuleType:
    module: ModuleType = builtins.__import__(name, globals, locals, fromlist, level)
    found = sys.modules.get(name) if fromlist else module
    return module if found is None or found.__name__ not in _PURE else _PURE[found.__name__]()


def _refuse(what: str, why: str) -> Callable[..., NoReturn]:
    def refused(*_: object, **__: object) -> NoReturn:
        frame = sys._getframe(1)
        while frame.f_code.co_filename == __file__ and frame.f_back is not None:
            frame = frame.f_back
        raise ImpureError(f"{frame.f_code.co_filename}:{frame.f_lineno}: {what} {why}")

    return refused


def _without(name: str) -> ModuleType:
    """A module in which some names are refused."""
    refused = {each: _refuse(f"{name}.{each}", why) for each, why in _IMPURE[name].items()}
    return _copy(importlib.import_module(name), refused)


def _copy(module: ModuleType, changed: dict[str, Any]) -> ModuleType:
    copy = ModuleType(module.__name__, module.__doc__)
    copy.__dict__.update({**vars(module), **changed})
    return copy


def _pure_random() -> ModuleType:
    """Generators need a seed."""

    class Random(random.Random):
        def __new__(cls, *seed: Any) -> Random:
            if not seed or seed[0] is None:
                _refuse("random.Random without a seed", _CHANCE)()
            return super().__new__(cls, *seed)

    shared = [name for name, value in vars(random).items() if getattr(value, "__self__", None) is random._inst]
    refused = {name: _refuse(f"random.{name}", _CHANCE) for name in (*shared, "SystemRandom")}
    return _copy(random, {**refused, "Random": Random})


def _pure_datetime() -> ModuleType:
    """Dates come from numbers, not from the clock."""

    class Moment(datetime.datetime):
        now = utcnow = today = staticmethod(_refuse("datetime.now", _CLOCK))

    class Day(datetime.date):
        today = staticmethod(_refuse("date.today", _CLOCK))

    return _copy(datetime, {"datetime": Moment, "date": Day})


_PURE: dict[str, Callable[[], ModuleType]] = {
    "random": _pure_random,
    "datetime": _pure_datetime,
    **{name: (lambda name=name: _without(name)) for name in _IMPURE},
}
