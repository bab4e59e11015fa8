"""Keeps plug-ins deterministic by blocking system randomness, clocks and threads.

With these, two simulations of one seed would differ, and two nodes could disagree about a block. So a plug-in's imports
return copies of the standard modules in which those functions raise ImpureError. `time.perf_counter` and seeded
generators such as `random.Random(7)` still work. This catches mistakes, and is not a sandbox.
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

_RANDOMNESS = "uses system randomness: use `host.random`, or `random.Random` with a seed"
_CLOCK = "reads the machine's clock: use `host.now`, or the times in headers"
_THREAD = "depends on real time: use `host.after`"
_IMPURE = {
    "os": {"urandom": _RANDOMNESS, "getrandom": _RANDOMNESS},
    "secrets": dict.fromkeys(
        ("token_bytes", "token_hex", "token_urlsafe", "randbelow", "randbits", "choice"), _RANDOMNESS
    ),
    "threading": {"Thread": _THREAD, "Timer": _THREAD},
    "time": dict.fromkeys(("time", "time_ns", "monotonic", "monotonic_ns"), _CLOCK) | {"sleep": _THREAD},
    "uuid": {"uuid1": _RANDOMNESS, "uuid4": _RANDOMNESS},
}
"""The blocked names of each module, with the explanation for the error message."""


def builtins_of_plugins() -> dict[str, Any]:
    """Return the builtins for a plug-in module, with an `__import__` that blocks non-deterministic functions."""
    return {**vars(builtins), "__import__": _import}


def _import(name: str, globals: Any = None, locals: Any = None, fromlist: Any = (), level: int = 0) -> ModuleType:
    """Import like `__import__`, but return a restricted copy of a module that has non-deterministic functions."""
    module: ModuleType = builtins.__import__(name, globals, locals, fromlist, level)
    # `import a.b` returns the package `a`, but `from a.b import c` needs the module `a.b`.
    found = sys.modules.get(name) if fromlist else module
    return module if found is None or found.__name__ not in _PURE else _PURE[found.__name__]()


def _blocked_function(what: str, why: str) -> Callable[..., NoReturn]:
    """Return a function that raises ImpureError, naming the calling line, when it is called."""

    def refused(*_: object, **__: object) -> NoReturn:
        frame = sys._getframe(1)
        # Skip this module's own frames, so that the error names the plug-in's line.
        while frame.f_code.co_filename == __file__ and frame.f_back is not None:
            frame = frame.f_back
        raise ImpureError(f"{frame.f_code.co_filename}:{frame.f_lineno}: {what} {why}")

    return refused


def _restrict_module(name: str) -> ModuleType:
    """Return a copy of a module in which the names listed in `_IMPURE` are blocked."""
    refused = {each: _blocked_function(f"{name}.{each}", why) for each, why in _IMPURE[name].items()}
    return _copy_module(importlib.import_module(name), refused)


def _copy_module(module: ModuleType, changed: dict[str, Any]) -> ModuleType:
    """Return a shallow copy of a module, with the `changed` attributes replaced."""
    copy = ModuleType(module.__name__, module.__doc__)
    copy.__dict__.update({**vars(module), **changed})
    return copy


def _pure_random() -> ModuleType:
    """Return a copy of `random` in which only explicitly seeded generators work."""

    class Random(random.Random):
        def __new__(cls, *seed: Any) -> Random:
            if not seed or seed[0] is None:
                _blocked_function("random.Random without a seed", _RANDOMNESS)()
            return super().__new__(cls, *seed)

    # Functions such as `random.choice` are methods of one hidden generator, which the system has seeded.
    shared = [name for name, value in vars(random).items() if getattr(value, "__self__", None) is random._inst]
    refused = {name: _blocked_function(f"random.{name}", _RANDOMNESS) for name in (*shared, "SystemRandom")}
    return _copy_module(random, {**refused, "Random": Random})


def _pure_datetime() -> ModuleType:
    """Return a copy of `datetime` in which the functions that read the clock are blocked."""

    class Moment(datetime.datetime):
        now = utcnow = today = staticmethod(_blocked_function("datetime.now", _CLOCK))

    class Day(datetime.date):
        today = staticmethod(_blocked_function("date.today", _CLOCK))

    return _copy_module(datetime, {"datetime": Moment, "date": Day})


_PURE: dict[str, Callable[[], ModuleType]] = {
    "random": _pure_random,
    "datetime": _pure_datetime,
    **{name: (lambda name=name: _restrict_module(name)) for name in _IMPURE},
}
