"""A virtual network with the delays of a `Timing`.

Each call of the runtime by the test is a step, and may be preceded by a pause. The calls inside a wait's condition are
no steps. The delays are kept apart from `LinkModel`, which `heal`, `lag` and `connect` overwrite.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar, cast

from pychain.base.time import NS, seconds
from pychain.sim.api import ApiEvent, EventSource
from pychain.sim.network import Network, Stream
from pychain.sim.world import World
from pychain.testing.errors import UnansweredError
from pychain.testing.explore.timing import SLOW_S, Spot, Step, Timing, line_in_test
from pychain.testing.virtual import VirtualNetwork

if TYPE_CHECKING:
    from pychain.testing.peer_connections import Hear, Line

T = TypeVar("T")
Method = TypeVar("Method", bound=Callable[..., Any])


class _SlowStream(Stream):
    def __init__(self, delay_ns: Callable[..., int], network: Network, source: str, target: str) -> None:
        super().__init__(network, source, target)
        self._delay_ns = delay_ns

    def _pass(self, arrived: Callable[[Any], None], piece: object, size: int) -> None:
        if delay_ns := max(self._delay_ns("link", *self._ends), self._delay_ns("node", self._ends[1])):
            self._free_ns = max(self._free_ns, self._network.events.now_ns + delay_ns)
        super()._pass(arrived, piece, size)


class _ExploredLine:
    """A scripted peer's connection, whose waits are steps."""

    def __init__(self, line: Line, network: ExploredNetwork) -> None:
        self.send, self.close = line.send, line.close
        self.wait = lambda condition, timeout_s: network.run_timed(partial(line.wait, condition), timeout_s)


def _step(method: Method) -> Method:
    def run(self: ExploredNetwork, *arguments: Any, **named: Any) -> Any:
        with self.step():
            return method(self, *arguments, **named)

    return cast(Method, run)


class ExploredNetwork(VirtualNetwork):
    """A virtual network with the delays of `Timing.current`. It has none until the test's first step."""

    def __init__(self, simulation: World) -> None:
        super().__init__(simulation)
        assert Timing.current is not None
        self._timing = Timing.current
        self._number = len(self._timing.worlds)
        self._slow_until_ns = 0
        self._is_in_step = False
        self._calls: Counter[str] = Counter()
        simulation._stall_ns = self._delay_ns
        simulation.network.new_stream = partial(_SlowStream, self._delay_ns, simulation.network)

    def _delay_ns(self, kind: str, subject: str, target: str = "") -> int:
        is_slow = self.simulation.heap.now_ns < self._slow_until_ns
        return self._timing.delay_ns(Spot(kind, subject, target)) if is_slow else 0

    @contextmanager
    def step(self) -> Iterator[Step | None]:
        """Begin a step of the test, perhaps with a pause. Yields None for a call that is no step."""
        if self._is_in_step or Timing.current is not self._timing:
            yield None
            return
        line = line_in_test()
        self._calls[line] += 1
        pause = Spot("pause", line, call=self._calls[line])
        if pause_ns := self._timing.delay_ns(pause):
            self._run_for(pause_ns / NS)
        self._slow_until_ns = self.simulation.heap.now_ns + seconds(SLOW_S)
        self._is_in_step = True
        try:
            yield self._number, pause
        finally:
            self._is_in_step = False

    def run_timed(self, action: Callable[[float], T], timeout_s: float, failed: object = False) -> T:
        """Run a step that takes a timeout. `action` returns `failed` or raises UnansweredError if it times out."""
        with self.step() as step:
            has_timed_out = False
            try:
                result = action(timeout_s + self._timing.grace_s(step))
                has_timed_out = result is failed
                return result
            except UnansweredError:
                has_timed_out = True
                raise
            finally:
                if step is not None:
                    self._timing.record_end(step, has_timed_out)

    def wait(self, condition: Callable[[], bool], timeout_s: float) -> bool:
        return self.run_timed(partial(super().wait, condition), timeout_s)

    def call(self, node: int, method: str, params: Sequence[Any] | dict[str, Any], timeout_s: float) -> Any:
        return self.run_timed(partial(super().call, node, method, params), timeout_s, failed=object())

    def _next_event(self, source: EventSource, timeout_s: float) -> ApiEvent | None:
        return self.run_timed(partial(super()._next_event, source), timeout_s, failed=None)

    def dial(self, node: int, hear: Hear) -> Line:
        with self.step():
            return cast("Line", _ExploredLine(super().dial(node, hear), self))

    def url(self, node: int) -> str:
        self._timing.is_served = True
        return super().url(node)

    add_node = _step(VirtualNetwork.add_node)
    advance = _step(VirtualNetwork.advance)
    events = _step(VirtualNetwork.events)
    find = _step(VirtualNetwork.find)
    heal = _step(VirtualNetwork.heal)
    kill = _step(VirtualNetwork.kill)
    log = _step(VirtualNetwork.log)
    partition = _step(VirtualNetwork.partition)
    pause = _step(VirtualNetwork.pause)
    restart = _step(VirtualNetwork.restart)
    resume = _step(VirtualNetwork.resume)
    set_link = _step(VirtualNetwork.set_link)
    shape = _step(VirtualNetwork.shape)
    sleep = _step(VirtualNetwork.sleep)
    tip = _step(VirtualNetwork.tip)
