"""The heap of timed events, which is the clock of a simulation, and the trace that tells two runs apart."""

from __future__ import annotations

import hashlib
from bisect import insort
from collections import deque
from collections.abc import Callable
from heapq import heappop, heappush
from operator import call, itemgetter
from typing import Any, Final

from msgspec import Struct, msgpack

Action = Callable[[], None]

MAX_MARKS = 1024
"""Marks kept of a run of any length: enough to locate a difference to a thousandth of the run."""
MARK_CHARACTERS = 16
"""Hex digits kept of a mark's digest: 64 bits tell two honest runs apart."""
MAX_UNHASHED = 256
"""Happenings that are hashed together: each by itself would take twice as long, and more would leave the processor's
cache."""
_VALUES = 4
"""Of one happening."""
FULL_LOG: Final = _VALUES * MAX_UNHASHED

_ENCODER: Final = msgpack.Encoder()
_SHORT_ARRAY = 16
"""Arrays of MessagePack have a head of one byte below this length, and of three up to 65,535."""
_SPAN_BITS = 22
"""The heap sorts events by spans of 2^22 ns, which is 4 ms: some dozens of events in a large world."""
_TIME: Final = itemgetter(0)
_Event = tuple[int, Callable[[Any], None], Any]
"""A time, a function, and its argument."""


class EventHeap:
    """Actions in virtual time; actions of one instant run in the order in which they were planned.

    Later ones wait unsorted in lists, one for each short span of time, which is sorted when it begins. So planning an
    event costs the same in a world of ten thousand nodes as in one of ten.
    """

    def __init__(self) -> None:
        self.now_ns = 0
        self._present: deque[_Event] = deque()
        """The events of the present span, in order."""
        self._horizon_ns = 1
        """Where the present span ends, which is after now."""
        self._later: dict[int, list[_Event]] = {}
        """Events by span."""
        self._spans: list[int] = []
        """The heap of the numbers of later spans."""

    def __len__(self) -> int:
        """How many events are planned."""
        return len(self._present) + sum(map(len, self._later.values()))

    @property
    def is_empty(self) -> bool:
        """Nothing is planned: nothing more can happen by itself."""
        return not (self._present or self._spans)

    @property
    def next_ns(self) -> int | None:
        """When the next action is due, None if nothing is planned."""
        if self._present:
            return self._present[0][0]
        return min([event[0] for event in self._later[self._spans[0]]]) if self._spans else None

    def at(self, when_ns: int, action: Action) -> None:
        """Plan an action; one in the past runs next."""
        self.call_at(when_ns, call, action)

    def after(self, delay_ns: int, action: Action) -> None:
        self.call_at(self.now_ns + delay_ns, call, action)

    def call_at(self, when_ns: int, function: Callable[[Any], None], argument: object) -> None:
        """As `at`, without the cost of a closure."""
        if when_ns < self._horizon_ns:
            insort(self._present, (max(when_ns, self.now_ns), function, argument), key=_TIME)
        elif (waiting := self._later.get(when_ns >> _SPAN_BITS)) is not None:
            waiting.append((when_ns, function, argument))
        else:
            self._later[when_ns >> _SPAN_BITS] = [(when_ns, function, argument)]
            heappush(self._spans, when_ns >> _SPAN_BITS)

    def step(self, until_ns: int) -> bool:
        """Run the next action that is due by `until_ns`; False when there is none, and then it is `until_ns`."""
        present = self._present
        if (present or self._begin_span(until_ns)) and present[0][0] <= until_ns:
            self.now_ns, function, argument = present.popleft()
            function(argument)
            return True
        self.now_ns = max(self.now_ns, until_ns)
        self._horizon_ns = max(self._horizon_ns, self.now_ns + 1)
        return False

    def run(self, until_ns: int) -> None:
        """Run all actions that are due by `until_ns`, as `step` does one by one."""
        present = self._present
        while (present or self._begin_span(until_ns)) and self._horizon_ns <= until_ns:
            while present:
                self.now_ns, function, argument = present.popleft()
                function(argument)
        while self.step(until_ns):
            pass

    def _begin_span(self, until_ns: int) -> bool:
        """Go on to the next span in which something happens, unless it begins after `until_ns`."""
        if not self._spans or self._spans[0] > until_ns >> _SPAN_BITS:
            return False
        span = heappop(self._spans)
        events = self._later.pop(span)
        events.sort(key=_TIME)
        self._present.extend(events)
        self._horizon_ns = (span + 1) << _SPAN_BITS
        return True


class Mark(Struct, frozen=True, kw_only=True):
    """The trace at one moment: how much had happened by then, and its digest so far."""

    events: int
    virtual_ns: int
    digest: str


class Trace:
    """A running digest over everything that happens. Two runs of one seed have the same; the first difference shows.

    Marks of it are kept at even distances, in events: all of them at first, and half as many each time that they have
    become too many. So two runs are marked at the same events, as long as they are one run.
    """

    def __init__(self) -> None:
        self.log: list[Any] = []
        """The arguments of each `note` that is not in the digest yet. Hosts note too much to call it: they append here,
        and `take_in` a log that is longer than `FULL_LOG`."""
        self._sha256 = hashlib.sha256()
        self._hashed = 0
        self._stride = 1
        self._marks: list[Mark] = []
        self.wanted = range(0)
        """Numbers of events, from 1, to be kept whole."""
        self._kept: dict[int, tuple[int, str, str, object]] = {}

    @property
    def events(self) -> int:
        return self._hashed + len(self.log) // _VALUES

    @property
    def marks(self) -> list[Mark]:
        """Oldest first."""
        self.take_in()
        return self._marks

    @property
    def kept(self) -> dict[int, tuple[int, str, str, object]]:
        """The `wanted` events by their numbers."""
        self.take_in()
        return self._kept

    def note(self, now_ns: int, host: str, what: str, data: object = None) -> None:
        """Record one happening; `data` is what MessagePack can encode, and does not change any more."""
        self.log += (now_ns, host, what, data)
        if len(self.log) > FULL_LOG:
            self.take_in()

    def hexdigest(self) -> str:
        self.take_in()
        return self._sha256.hexdigest()

    def take_in(self) -> None:
        """Hash and empty the log. Neither digest nor marks depend on when this is done."""
        log, start = self.log, 0
        while start < len(log):
            values = log[start : start + _VALUES * min(MAX_UNHASHED, self._stride - self._hashed % self._stride)]
            start += len(values)
            self._hash(values)
            if self._hashed % self._stride == 0:
                self._mark(values[-_VALUES])
        log.clear()

    def _hash(self, values: list[Any]) -> None:
        """Hash the values of some happenings, without the head of their array."""
        if self.wanted:
            each = iter(values)
            for number, happening in enumerate(zip(each, each, each, each, strict=True), self._hashed + 1):
                if number in self.wanted:
                    self._kept[number] = happening
        head = 1 if len(values) < _SHORT_ARRAY else 3
        self._sha256.update(memoryview(_ENCODER.encode(values))[head:])
        self._hashed += len(values) // _VALUES

    def _mark(self, now_ns: int) -> None:
        digest = self._sha256.hexdigest()[:MARK_CHARACTERS]
        self._marks.append(Mark(events=self._hashed, virtual_ns=now_ns, digest=digest))
        if len(self._marks) == MAX_MARKS:
            del self._marks[::2]  # every other one, so those left are at multiples of the new stride
            self._stride *= 2
