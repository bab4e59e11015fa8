"""Records the calls that a program makes on `node.url`, and gives one of them a fault."""

import asyncio
import re
from collections import defaultdict
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING, NamedTuple, cast
from weakref import WeakKeyDictionary

import msgspec

from pychain.api.dev.faults import CutAnswer, injected_error
from pychain.api.http.connection import Connection
from pychain.api.http.message import Outcome, Request, Response
from pychain.system.sleeping import sleep
from pychain.testing.explore.faults.crashes import find_caller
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
from pychain.testing.explore.faults.traffic import Key, key_of
from pychain.testing.explore.network import READS
from pychain.testing.loop import steady_s
from pychain.testing.sim_server.hosts import EVENTS, LONG_POLLS, HostSite
from pychain.testing.virtual import VirtualNetwork

if TYPE_CHECKING:
    from pychain.testing.supervisor import Supervisor

MOST_PER_STEP = 3
"""How many calls of one method after each step can get a fault."""
HOLD_S = 0.02
"""How long a call waits for its error. If the test is still in the same statement then, it is waiting for the call."""
SHOWN_PARAMS = 80
_EFFECTS = {
    FAILED_CALL: "gets an error, and is not carried out",
    LOST_ANSWER: "is carried out, but its answer is lost",
    LAGGING_CALL: "is answered by a node that lacks the last transfer or block",
    CRASH_BEFORE_CALL: "is not carried out, because {program} is killed at that moment and started again",
    CRASH_AFTER_CALL: "is carried out, but {program} is killed before the answer and started again",
}


class _Call(msgspec.Struct):
    params: msgspec.Raw = msgspec.Raw(b"")


class _DueFault(NamedTuple):
    """The fault that a call gets. `nth` counts the calls of its method since the last step."""

    kind: str
    nth: int


class CallFaults:
    """The faults of the calls to one network. Its coroutines run in the thread of the nodes' HTTP servers."""

    def __init__(self, injection: Injection, network: VirtualNetwork) -> None:
        self._injection = injection
        self._network = network
        self._counted: dict[tuple[int, str, Supervisor | None], list[Key]] = defaultdict(list)
        """The requests that can get a fault, by step and method. Those for a crash are also counted by program."""
        self._callers: WeakKeyDictionary[Connection, Supervisor | None] = WeakKeyDictionary()
        self.nodes: set[int] = set()
        """The nodes that the program has called."""
        self.writes = 0

    def attach(self, node: int, site: HostSite) -> None:
        site.intercept = partial(self._serve, node)
        self._injection.pacer.streams.append(lambda: site.streams)
        self._injection.pacer.served_s = self._injection.pacer.served_s or steady_s()

    async def _serve(self, node: int, name: str, request: Request, serve: Callable[[], Awaitable[Outcome]]) -> Outcome:
        injection, traffic = self._injection, self._injection.traffic
        key = key_of(f"{name} on node {node}", request)
        is_long_poll = name in LONG_POLLS
        self.nodes |= {node}
        injection.pacer.record_request()
        injection.exposure.record_request()
        arrived_s = traffic.record_request(key)
        traffic.open_long_polls += is_long_poll
        traffic.open_calls += not is_long_poll
        try:
            caller = await self._find_caller(request)
            due = self._choose_fault(node, name, request, key, caller)
            error = "" if due is None or injection.is_control else due.kind
            if due is not None:
                await sleep(HOLD_S)
                description = self._describe(due, key[0], request, caller)
                outcome = await self._serve_with_fault(error, node, request, serve, caller, key[0], description)
            else:
                outcome = await serve()
        finally:
            traffic.open_long_polls -= is_long_poll
            traffic.open_calls -= not is_long_poll
        if error in CRASHES or not isinstance(outcome, Response):
            traffic.record_change()
            return outcome
        traffic.record_answer(key, arrived_s, error.encode() or outcome.body)
        return CutAnswer(outcome) if error == LOST_ANSWER else outcome

    async def _serve_with_fault(
        self,
        kind: str,
        node: int,
        request: Request,
        serve: Callable[[], Awaitable[Outcome]],
        caller: Supervisor | None,
        call: str,
        description: str,
    ) -> Outcome:
        """Returns the outcome of the call that gets the run's fault. `kind` is empty in a control run."""
        injection = self._injection
        restart = injection.crashes.announce(caller) if caller and kind in CRASHES else None
        injection.record_error(call, description)
        if kind == LAGGING_CALL:
            if answer := await asyncio.to_thread(answer_from_behind, self._network, node, request):
                return answer
            injection.exposure.is_spoilt = True
        outcome = injected_error(request) if kind in (FAILED_CALL, CRASH_BEFORE_CALL) else await serve()
        if restart is not None:
            await asyncio.to_thread(injection.crashes.crash, restart)
        return outcome

    async def _find_caller(self, request: Request) -> Supervisor | None:
        """Returns the program of `Node.start_program` that has sent a request, if the run needs to know that."""
        injection, programs = self._injection, self._network.programs
        injection.programs.update(programs)
        if not (programs and injection.needs_callers):
            return None
        connection = cast(Connection, request.caller)
        if connection not in self._callers:
            self._callers[connection] = await asyncio.to_thread(find_caller, programs, connection.ports)
        if caller := self._callers[connection]:
            injection.crashes.record_call(caller)
        return caller

    def _choose_fault(
        self, node: int, name: str, request: Request, key: Key, caller: Supervisor | None
    ) -> _DueFault | None:
        """Offer a request's faults, and return the one that is due."""
        if name == f"GET {EVENTS}":  # streams have faults of their own
            return None
        injection = self._injection
        methods = re.findall(r"[\w.]+", name.removeprefix("a batch"))
        is_write = request.method == b"POST" and not all(method.startswith(READS) for method in methods)
        self.writes += is_write

        def offer(kinds: list[str], word: str, program: Supervisor | None = None) -> _DueFault | None:
            counted = self._counted[injection.pacer.step, name, program]
            # A poller repeats its reads, so only the first of equal reads counts.
            if len(counted) == MOST_PER_STEP or (key in counted and not is_write):
                return None
            counted.append(key)
            nth = len(counted)
            return next((_DueFault(kind, nth) for kind in kinds if injection.is_due(kind, nth, word)), None)

        word = re.sub(r"[^\w.*/]+", "_", name).strip("_")  # commas separate faults, and shells split at blanks
        errors = [FAILED_CALL, LOST_ANSWER] if is_write else [FAILED_CALL]
        if not is_write and name not in LONG_POLLS and self._can_lag(node):
            errors.append(LAGGING_CALL)
        if (due := offer(errors, word)) or caller is None:
            return due
        number = self._network.programs.index(caller) + 1
        crashes = [CRASH_AFTER_CALL, CRASH_BEFORE_CALL] if is_write else [CRASH_BEFORE_CALL]
        return offer(crashes, word if number == 1 else f"{word}.program{number}", caller)

    def _can_lag(self, node: int) -> bool:
        """Returns True if there may be something to lack. A new node would lack a closed network's manifests too."""
        network = self._network
        if network._admin is not None or not network.is_awake(node):
            return False
        return bool(self.writes or self._injection.pacer.step or network._hosts[node].node.queries.tip.height)

    def _describe(self, due: _DueFault, call: str, request: Request, caller: Supervisor | None) -> str:
        try:
            params = bytes(msgspec.json.decode(request.body, type=_Call).params)
        except msgspec.MsgspecError:  # a batch, or a request without a body
            params = b"" if request.body else request.target
        shown = " ".join(params.decode("ascii", "replace").split())
        shown = shown if len(shown) <= SHOWN_PARAMS else f"{shown[:SHOWN_PARAMS]}..."
        details = "" if shown in ("", "[]", "{}") else f" with {shown}"
        effect = _EFFECTS[due.kind].format(program=caller and caller.name)
        place = f"call {due.nth} of that method after {self._injection.step_text}"
        return f"the program's call of {call}{details} {effect} ({place})"
