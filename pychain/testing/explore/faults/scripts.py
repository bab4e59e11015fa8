"""Runs a fault of the chain in parts, so that the program sees each state that the fault causes.

Such a fault is a *script*: a generator that changes the nodes, and yields whenever the program must see the result.
Without that, the program would miss the fault, or the test would accept what the program has made of it.

- A program *in the background* runs while the test pauses. So the script runs within the test's step.
- Any other program runs only when the test calls it. So the step returns after the script's first part, and the script
  continues after each *turn* in which the program has caught up. A turn is a statement, or a check of a wait's
  condition, and it is repeated until the script has ended.
"""

import threading
from collections.abc import Generator
from collections.abc import Set as AbstractSet
from contextlib import suppress
from dataclasses import dataclass, field

from pychain.base.errors import PychainError
from pychain.system.thread_lock import Lock
from pychain.testing.explore.faults.callers import Caller
from pychain.testing.explore.faults.pacing import Pacer
from pychain.testing.explore.timing import GRACE_S

MOST_TURNS = 10
"""A program that the test calls gets this many turns to catch up with one part of a script."""

type Script = Generator[None]


@dataclass
class Exposure:
    """How much of its run's fault the program has met.

    is_seen: some caller has met the fault. Otherwise the run shows nothing.
    is_spoilt: the fault could not be completed, so it may have changed the test's results.
    is_partly_missed: the program may have missed a part of the fault, so only a failure shows anything.
    is_lasting: the fault stays on the nodes while the test goes on, so any call meets it.
    concerns_no_program: the test starts programs, but the fault could only reach another caller.
    is_transfer_unsent: the program has not sent its dropped transfer again.
    unaware: the callers that have yet to meet the nodes' present state.
    """

    is_seen: bool = False
    is_spoilt: bool = False
    is_partly_missed: bool = False
    is_lasting: bool = False
    concerns_no_program: bool = False
    is_transfer_unsent: bool = False
    unaware: set[Caller] = field(default_factory=set)

    def begin_state(self, audience: AbstractSet[Caller], listeners: AbstractSet[Caller]) -> None:
        """Record that each of `audience` must meet the nodes' present state, by a request or as one of `listeners`."""
        self.concerns_no_program |= not audience
        self.unaware = {*audience} - listeners

    def end_state(self) -> None:
        self.is_partly_missed |= bool(self.unaware)

    def record_request(self, caller: Caller) -> None:
        self.is_seen |= self.is_lasting
        self.unaware.discard(caller)

    @property
    def can_show_bug(self) -> bool:
        return self.is_seen and not self.is_spoilt

    @property
    def is_wholly_met(self) -> bool:
        return self.can_show_bug and not (self.is_partly_missed or self.unaware)


class ScriptRunner:
    """Runs the script of one run, and records what the program has seen of it."""

    def __init__(self, pacer: Pacer, exposure: Exposure) -> None:
        self._pacer = pacer
        self._exposure = exposure
        self._script: Script | None = None
        self._lock = Lock(threading.RLock())
        self._watchdog: threading.Timer | None = None
        self._turns = 0
        self._news_at_end: int | None = None
        """The number of new answers when the last turn of the script ended."""

    @property
    def is_pending(self) -> bool:
        return self._script is not None

    def start(self, script: Script) -> None:
        """Run a script, or only its first part if the program is not in the background."""
        pacer, exposure = self._pacer, self._exposure
        with self._lock:
            self._script = script
            self._advance()
            while self.is_pending and pacer.is_in_background:
                requests = pacer.traffic.requests
                pacer.pause()
                exposure.is_seen |= pacer.traffic.requests > requests or bool(pacer.listeners_in_pause)
                exposure.end_state()
                self._advance()

    def end_turn(self, has_had_news: bool) -> bool:
        """Continue the script if the program has caught up in its turn. Returns True if it needs another turn."""
        with self._lock:
            self._turns += 1
            if self.is_pending and (not has_had_news or self._turns == MOST_TURNS):
                self._exposure.is_seen = True
                self._exposure.end_state()
                self._advance()
                self._news_at_end = None if self.is_pending else self._pacer.traffic.news
            return self.is_pending

    def abandon(self) -> None:
        """Run the rest of a script at once, because the test goes on before the program has seen all of it."""
        with self._lock, suppress(PychainError):
            while self.is_pending:
                self._exposure.is_spoilt = True
                self._advance()

    def end_step(self) -> None:
        """End the script's step. A new answer after its last turn means that another caller has missed the script."""
        self.abandon()
        if self._news_at_end is not None:
            self._exposure.is_partly_missed |= self._pacer.traffic.news > self._news_at_end
            self._news_at_end = None

    def _advance(self) -> None:
        """Run the next part of the script."""
        script = self._script
        assert script is not None
        self._script = None
        self._turns = 0
        if self._watchdog is not None:
            self._watchdog.cancel()
        try:
            next(script)
        except StopIteration:
            return
        except PychainError:
            self._exposure.is_spoilt = True
            raise
        self._script = script
        self._exposure.begin_state(self._pacer.audience, self._pacer.listeners_in_pause)
        if not self._pacer.is_in_background:  # the program may block until it sees the script's result
            self._watchdog = threading.Timer(2 * GRACE_S, self.abandon)
            self._watchdog.daemon = True  # an interrupt in its `start` or `cancel` can block it for ever
            self._watchdog.start()
