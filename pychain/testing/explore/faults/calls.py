"""Records the calls that a program makes on `node.url`, and gives one of them a fault."""

import asyncio
import re
from collections import defaultdict
from collections.abc import Awaitable, Callable
from functools import partial
from typing import NamedTuple, cast

import msgspec

from pychain.api.dev.faults import CutAnswer, injected_error
from pychain.api.http.connection import Connection
from pychain.api.http.message import Outcome, Request, Response
from pychain.system.sleeping import sleep
from pychain.testing.explore.faults.callers import TEST, Caller
from pychain.testing.explore.faults.injection import Injection
from pychain.testing.explore.faults.kinds import (
    CRASH_AFTER_CALL,
    CRASH_BEFORE_CALL,
    CRASHES,
    FAILED_CALL,
    LAGGING_CALL,
    LOST_ANSWER,
)
from pychain.testing.explore.faults.lagging import answer_from_behind
from pychain.testing.explore.faults.traffic import Call, Key, key_of
from pychain.testing.explore.network import READS
from pychain.testing.loop import steady_s
from pychain.testing.sim_server.hosts import EVENTS, LONG_POLLS, HostSite
from pychain.testing.virtual import VirtualNetwork

MOST_PER_STEP = 3
"""How many calls of one method after each step can get a fault."""
HOLD_S = 0.02
"""How long a call waits for its error. If the test is still in the same statement then, it is waiting for the call."""
SHOWN_PARAMS = 80
_SUBSCRIPTION = f"GET {EVENTS}"
_EFFECTS = {
    FAILED_CALL: "gets an error, and is not carried out",
    LOST_ANSWER: "is carried out, but its answer is lost",
    LAGGING_CALL: "is answered by a node that lacks the last transfer or block",
    CRASH_BEFORE_CALL: "is not carried out, because {program} is killed at that moment and started again",
    CRASH_AFTER_CALL: "is carried out, but {program} is killed before the answer and started again",
}


class _Body(msgspec.Struct):
    params: msgspec.Raw = msgspec.Raw(b"")


class _DueFault(NamedTuple):
    """The fault that a call gets. `nth` counts the calls of its method since the last step."""

    kind: str
    nth: int


class _Stream(NamedTuple):
    caller: Caller
    outcome: Outcome


class CallFaults:
    """The faults of the calls to one network. Its coroutines run in the thread of the nodes' HTTP servers."""

    def __init__(self, injection: Injection, network: VirtualNetwork) -> None:
        self._injection = injection
        self._network = network
        self._counted: dict[tuple[int, str, Caller], list[Key]] = defaultdict(list)
        """The requests that can get a fault, by step, method and caller."""
        self._streams: list[_Stream] = []
        self._sites: dict[int, HostSite] = {}
        self.callers: dict[int, set[Caller]] = {}
        """The callers of each node that has been called."""
        self.writers: list[Caller] = []
        """The caller of each call that may have changed a node."""

    def attach(self, node: int, site: HostSite) -> None:
        pacer = self._injection.pacer
        self._sites[node] = site
        site.intercept = partial(self._serve, node)
        pacer.streams.append(partial(self.subscribers, node))
        pacer.callers.served_s = pacer.callers.served_s or steady_s()

    def subscribers(self, node: int) -> set[Caller]:
        """Returns the callers with an open event stream from a node."""
        return {each.caller for each in self._streams if self._sites[node].has_stream(each.outcome)}

    async def _serve(self, node: int, name: str, request: Request, serve: Callable[[], Awaitable[Outcome]]) -> Outcome:
        injection, traffic = self._injection, self._injection.traffic
        caller = await self._identify(request)
        key = key_of(Call(caller, f"{name} on node {node}"), request)
        is_long_poll = name in LONG_POLLS
        self.callers = {**self.callers, node: {*self.callers.get(node, ()), caller}}  # the test's thread reads it
        injection.pacer.record_request(caller)
        injection.exposure.record_request(caller)
        injection.crashes.record_call(caller)
        arrived_s = traffic.record_request(key)
        traffic.open_long_polls[caller] += is_long_poll
        traffic.open_calls += not is_long_poll
        try:
            due = self._choose_fault(node, name, request, key)
            error = "" if due is None or injection.is_control else due.kind
            if due is not None:
                await sleep(HOLD_S)
                description = self._describe(due, key.call, request)
                outcome = await self._serve_with_fault(error, node, request, serve, key.call, description)
            else:
                outcome = await serve()
        finally:
            traffic.open_long_polls[caller] -= is_long_poll
            traffic.open_calls -= not is_long_poll
        if name == _SUBSCRIPTION and not isinstance(outcome, Response):
            self._streams.append(_Stream(caller, outcome))
        if error in CRASHES or not isinstance(outcome, Response):
            traffic.record_change()
            return outcome
        traffic.record_answer(key, arrived_s, error.encode() or outcome.body)
        return CutAnswer(outcome) if error == LOST_ANSWER else outcome

    async def _identify(self, request: Request) -> Caller:
        traffic = self._injection.traffic
        traffic.unidentified_calls += 1
        try:
            return await self._injection.callers.identify(cast(Connection, request.caller))
        finally:
            traffic.unidentified_calls -= 1

    async def _serve_with_fault(
        self,
        kind: str,
        node: int,
        request: Request,
        serve: Callable[[], Awaitable[Outcome]],
        call: Call,
        description: str,
    ) -> Outcome:
        """Returns the outcome of the call that gets the run's fault. `kind` is empty in a control run."""
        injection = self._injection
        restart = injection.crashes.announce(call.caller) if kind in CRASHES else None
        injection.record_error(call, description)
        if kind == LAGGING_CALL:
            if answer := await asyncio.to_thread(answer_from_behind, self._network, node, request):
                return answer
            injection.exposure.is_spoilt = True
        outcome = injected_error(request) if kind in (FAILED_CALL, CRASH_BEFORE_CALL) else await serve()
        if restart is not None:
            await asyncio.to_thread(injection.crashes.crash, restart)
        return outcome

    def _choose_fault(self, node: int, name: str, request: Request, key: Key) -> _DueFault | None:
        """Offer a request's faults, and return the one that is due."""
        if name == _SUBSCRIPTION:  # streams have faults of their own
            return None
        injection, caller = self._injection, key.call.caller
        methods = re.findall(r"[\w.]+", name.removeprefix("a batch"))
        is_write = request.method == b"POST" and not all(method.startswith(READS) for method in methods)
        if is_write:
            self.writers.append(caller)

        counted = self._counted[injection.pacer.step, name, caller]
        # A poller repeats its reads, so only the first of equal reads counts.
        if len(counted) == MOST_PER_STEP or (key in counted and not is_write):
            return None
        counted.append(key)

        kinds = [FAILED_CALL, LOST_ANSWER] if is_write else [FAILED_CALL]
        if not is_write and name not in LONG_POLLS and self._can_lag(node):
            kinds.append(LAGGING_CALL)
        if caller != TEST:
            kinds += [CRASH_AFTER_CALL, CRASH_BEFORE_CALL] if is_write else [CRASH_BEFORE_CALL]
        nth, word = len(counted), self._name_call(name, caller)
        return next((_DueFault(kind, nth) for kind in kinds if injection.is_due(kind, nth, word)), None)

    def _name_call(self, name: str, caller: Caller) -> str:
        """Returns `Fault.call` for a caller's method or route."""
        word = re.sub(r"[^\w.*/]+", "_", name).strip("_")  # commas separate faults, and shells split at blanks
        if self._is_beside_programs(caller):
            return f"{word}.test"
        return f"{word}.program{caller.number}" if caller.number > 1 else word

    def _is_beside_programs(self, caller: Caller) -> bool:
        """Returns True for `TEST` in a test that starts programs."""
        return caller == TEST and TEST not in self._injection.pacer.pace.judged

    def _can_lag(self, node: int) -> bool:
        """Returns True if there may be something to lack. A new node would lack a closed network's manifests too."""
        network = self._network
        if network._admin is not None or not network.is_awake(node):
            return False
        return bool(self.writers or self._injection.pacer.step or network._hosts[node].node.queries.tip.height)

    def _describe(self, due: _DueFault, call: Call, request: Request) -> str:
        try:
            params = bytes(msgspec.json.decode(request.body, type=_Body).params)
        except msgspec.MsgspecError:  # a batch, or a request without a body
            params = b"" if request.body else request.target
        shown = " ".join(params.decode("ascii", "replace").split())
        shown = shown if len(shown) <= SHOWN_PARAMS else f"{shown[:SHOWN_PARAMS]}..."
        details = "" if shown in ("", "[]", "{}") else f" with {shown}"
        program = self._injection.callers.programs.get(call.caller)
        effect = _EFFECTS[due.kind].format(program=program and program.name)
        whose = "the test's" if self._is_beside_programs(call.caller) else "the program's"
        place = f"call {due.nth} of that method after {self._injection.step_text}"
        return f"{whose} call of {call.text}{details} {effect} ({place})"
