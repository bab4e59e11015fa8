"""The event queue runs actions in order of time, and reading the trace does not change it."""

from __future__ import annotations

from functools import partial

from hypothesis import given
from hypothesis import strategies as st

from pychain.sim.events import EventHeap, Trace

spans = st.integers(-5, 5) | st.integers(0, 30_000_000) | st.integers(0, 10**13)


@given(st.lists(st.tuples(spans, st.lists(spans, max_size=3)), max_size=20), st.lists(spans, max_size=5))
def test_actions_run_in_order_of_time(planned: list[tuple[int, list[int]]], stops: list[int]) -> None:
    """Each action schedules further ones, and an action scheduled for the past runs next."""
    heap = EventHeap()
    happened: list[tuple[int, int]] = []
    wanted: list[tuple[int, int]] = []

    def plan(delay_ns: int, following: list[int]) -> None:
        wanted.append((max(heap.now_ns + delay_ns, heap.now_ns), len(wanted)))
        heap.after(delay_ns, partial(happen, wanted[-1], following))

    def happen(event: tuple[int, int], following: list[int]) -> None:
        assert heap.now_ns == event[0]
        happened.append(event)
        for delay_ns in following:
            plan(delay_ns, [])

    for delay_ns, following in planned:
        plan(delay_ns, following)
    for stop_ns in sorted(stops):
        until_ns = max(stop_ns, heap.now_ns)
        while heap.step(until_ns):
            pass
        assert heap.now_ns == until_ns
        assert happened == sorted(event for event in wanted if event[0] <= until_ns)
        assert heap.next_ns == min([event[0] for event in wanted if event not in happened], default=None)
    while heap.step(10**15):
        pass
    assert heap.is_empty
    assert happened == sorted(wanted)


def test_reading_the_digest_does_not_change_the_trace() -> None:
    read, unread = Trace(), Trace()
    for number in range(5000):
        for trace in (read, unread):
            trace.record(number, "host", "what", (number, b"data"))
        if number % 7 == 0:
            read.hexdigest()
    assert read.hexdigest() == unread.hexdigest()
    assert read.marks == unread.marks
