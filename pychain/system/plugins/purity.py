"""Keeps plug-ins deterministic by blocking system randomness, clocks and threads.

With these, two simulations of one seed would differ, and two nodes could disagree about a block. So a plug-in's imports
return copies of the standard modules in which those functions raise ImpureError. `time.perf_counter` and seeded
generators such as `random.Random(7)` still work. This catches mistakes, and is not a sandbox.

A guard decides the results of an application's mined calls, so a change of one needs a new `RULES_VERSION`.
"""

import builtins
import datetime
import importlib
import random
import sys
from collections.abc import Callable
from functools import partial
from types import ModuleType
from typing import Any, NamedTuple, NoReturn

from pychain.base.errors import ImpureError


class Guards(NamedTuple):
    """What the error messages suggest in place of system randomness, of a clock, and of threads or sleeping.

    allows_timing: whether the code may still measure its speed and format the current time, as for a log.
    """

    randomness: str
    clock: str
    waiting: str
    allows_timing: bool

    def explain(self, kind: str) -> str:
        """Returns the end of the error message for a function of this kind, which is the name of a field."""
        return f"{_OFFENCES[kind]}: {getattr(self, kind)}"


_PLUGIN_GUARDS = Guards(
    randomness="use `host.random`, a subprotocol's `self.random`, or `random.Random` with a seed",
    clock="use `host.now`, the times in headers, or a subprotocol's `self.now()`",
    waiting="use `host.after`, or a subprotocol's `self.call_later`",
    allows_timing=True,
)
_OFFENCES = {
    "randomness": "uses system randomness",
    "clock": "reads the machine's clock",
    "waiting": "depends on real time",
}
_IMPURE = {
    "os": {"urandom": "randomness", "getrandom": "randomness"},
    "secrets": dict.fromkeys(
        ("token_bytes", "token_hex", "token_urlsafe", "randbelow", "randbits", "choice", "SystemRandom"), "randomness"
    ),
    "threading": {"Thread": "waiting", "Timer": "waiting"},
    "time": dict.fromkeys(("time", "time_ns", "monotonic", "monotonic_ns"), "clock") | {"sleep": "waiting"},
    "uuid": dict.fromkeys(("uuid1", "uuid4", "uuid6", "uuid7"), "randomness"),
}
"""The blocked names of each module, with their kind."""
_TIMERS = ("perf_counter", "process_time", "thread_time", "clock_gettime")
"""Further clocks of `time`. Each has a second form, whose name ends in `_ns`."""
_TIME_ARGUMENT = {"asctime": 0, "ctime": 0, "gmtime": 0, "localtime": 0, "strftime": 1}
"""These functions of `time` read the clock unless they get an argument at this position."""


def builtins_of_plugins(
    guards: Guards = _PLUGIN_GUARDS, importer: Callable[..., ModuleType] = builtins.__import__
) -> dict[str, Any]:
    """Returns the builtins for a plug-in module, whose `__import__` blocks non-deterministic functions.

    importer: finds the modules, with the arguments of `__import__`.
    """

    def import_pure(name: str, globals: Any = None, locals: Any = None, fromlist: Any = (), level: int = 0) -> Any:
        module = importer(name, globals, locals, fromlist, level)
        # `import a.b` returns the package `a`, but `from a.b import c` needs the module `a.b`.
        found = sys.modules.get(name) if fromlist else module
        return module if found is None or found.__name__ not in _PURE else _PURE[found.__name__](guards)

    # A lazy import of Python 3.15 would take a name from the real module, so it becomes an ordinary one.
    return {**vars(builtins), "__import__": import_pure, "__lazy_import__": import_pure}


def _blocked_function(what: str, why: str) -> Callable[..., NoReturn]:
    """Returns a function that raises ImpureError, naming the calling line, when it is called."""

    def refused(*_: object, **__: object) -> NoReturn:
        frame = sys._getframe(1)
        # Skip this module's own frames, so that the error names the plug-in's line.
        while frame.f_code.co_filename == __file__ and frame.f_back is not None:
            frame = frame.f_back
        raise ImpureError(f"{frame.f_code.co_filename}:{frame.f_lineno}: {what} {why}")

    return refused


def _restrict_module(name: str, guards: Guards) -> ModuleType:
    """Returns a copy of a module in which the names listed in `_IMPURE` are blocked."""
    refused = {each: _blocked_function(f"{name}.{each}", guards.explain(kind)) for each, kind in _IMPURE[name].items()}
    return _copy_module(importlib.import_module(name), refused)


def _copy_module(module: ModuleType, changed: dict[str, Any]) -> ModuleType:
    """Returns a shallow copy of a module, with the `changed` attributes replaced."""
    copy = ModuleType(module.__name__, module.__doc__)
    copy.__dict__.update({**vars(module), **changed})
    return copy


def _pure_random(guards: Guards) -> ModuleType:
    """Returns a copy of `random` in which only explicitly seeded generators work."""
    why = guards.explain("randomness")

    class Random(random.Random):
        def __new__(cls, *seed: Any) -> Random:
            if not seed or seed[0] is None:
                _blocked_function("random.Random without a seed", why)()
            return super().__new__(cls, *seed)

        def __init__(self, x: Any = None) -> None:
            # Only a subclass gets here without a seed, and it calls `seed` afterwards.
            super().__init__(0 if x is None else x)

        def seed(self, a: Any = None, version: int = 2) -> None:
            if a is None:
                _blocked_function("random.Random.seed without a seed", why)()
            super().seed(a, version)

    # Functions such as `random.choice` are methods of one hidden generator, which the system has seeded.
    shared = [name for name, value in vars(random).items() if getattr(value, "__self__", None) is random._inst]
    refused = {name: _blocked_function(f"random.{name}", why) for name in (*shared, "SystemRandom")}
    return _copy_module(random, {**refused, "Random": Random})


def _pure_datetime(guards: Guards) -> ModuleType:
    """Returns a copy of `datetime` in which the functions that read the clock are blocked."""
    why = guards.explain("clock")

    class Moment(datetime.datetime):
        now = utcnow = today = staticmethod(_blocked_function("datetime.now", why))

    class Day(datetime.date):
        today = staticmethod(_blocked_function("date.today", why))

    return _copy_module(datetime, {"datetime": Moment, "date": Day})


def _pure_time(guards: Guards) -> ModuleType:
    """Returns a copy of `time` in which the clocks are blocked."""
    module = _restrict_module("time", guards)
    if not guards.allows_timing:
        why = guards.explain("clock")
        for name in (*_TIMERS, *[f"{timer}_ns" for timer in _TIMERS]):
            setattr(module, name, _blocked_function(f"time.{name}", why))
        for name, position in _TIME_ARGUMENT.items():
            blocked = _blocked_function(f"time.{name} without a time", why)
            setattr(module, name, partial(_call_with_time, getattr(module, name), position, blocked))
    return module


def _call_with_time(function: Callable[..., Any], position: int, blocked: Callable[[], Any], *arguments: Any) -> Any:
    return function(*arguments) if len(arguments) > position and arguments[position] is not None else blocked()


def _pure_uuid(guards: Guards) -> ModuleType:
    """Returns a copy of `uuid` that makes UUIDs only from given values."""
    module = _restrict_module("uuid", guards)
    original = module.uuid8

    def uuid8(a: int | None = None, b: int | None = None, c: int | None = None) -> Any:
        if None in (a, b, c):
            _blocked_function("uuid.uuid8 without all three arguments", guards.explain("randomness"))()
        return original(a, b, c)

    return _copy_module(module, {"uuid8": uuid8})


_PURE: dict[str, Callable[[Guards], ModuleType]] = {
    **{name: partial(_restrict_module, name) for name in _IMPURE},
    "random": _pure_random,
    "datetime": _pure_datetime,
    "time": _pure_time,
    "uuid": _pure_uuid,
}
