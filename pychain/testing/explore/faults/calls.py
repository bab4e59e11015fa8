"""Records the calls that a program makes on `node.url`, and gives one of them an error."""

import re
from collections import defaultdict
from collections.abc import Awaitable, Callable
from functools import partial

import msgspec

from pychain.api.dev.faults import CutAnswer, injected_error
from pychain.api.http.message import Outcome, Request, Response
from pychain.system.sleeping import sleep
from pychain.testing.explore.faults.injection import Injection
from pychain.testing.explore.faults.kinds import FAILED_CALL, LOST_ANSWER
from pychain.testing.explore.faults.traffic import key_of
from pychain.testing.explore.network import READS
from pychain.testing.loop import steady_s
from pychain.testing.sim_server.hosts import EVENTS, LONG_POLLS, HostSite

MOST_PER_STEP = 3
"""How many calls of one method after each step can get a fault."""
HOLD_S = 0.02
"""How long a call waits for its error. If the test is still in the same statement then, it is waiting for the call."""
SHOWN_PARAMS = 80
_ERRORS = {
    FAILED_CALL: "gets an error, and is not carried out",
    LOST_ANSWER: "is carried out, but its answer is lost",
}


class _Call(msgspec.Struct):
    params: msgspec.Raw = msgspec.Raw(b"")


class CallFaults:
    """The faults of the calls to one network. Its coroutines run in the thread of the nodes' HTTP servers."""

    def __init__(self, injection: Injection) -> None:
        self._injection = injection
        self._counted: dict[tuple[int, str], list[object]] = defaultdict(list)
        """The requests that can get a fault, by step and method."""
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
            kind, nth = self._choose_fault(name, request, key)
            if kind:
                await sleep(HOLD_S)
                injection.record_error(key[0], self._describe(kind, nth, key[0], request))
            error = "" if injection.is_control else kind
            outcome = injected_error(request) if error == FAILED_CALL else await serve()
        finally:
            traffic.open_long_polls -= is_long_poll
            traffic.open_calls -= not is_long_poll
        if not isinstance(outcome, Response):
            traffic.record_change()
            return outcome
        traffic.record_answer(key, arrived_s, error.encode() or outcome.body)
        return CutAnswer(outcome) if error == LOST_ANSWER else outcome

    def _choose_fault(self, name: str, request: Request, key: object) -> tuple[str, int]:
        """Offer a request's faults. Returns the kind that is due, or an empty string, and the call's number."""
        if name == f"GET {EVENTS}":  # streams have faults of their own
            return "", 0
        methods = re.findall(r"[\w.]+", name.removeprefix("a batch"))
        is_write = request.method == b"POST" and not all(method.startswith(READS) for method in methods)
        self.writes += is_write
        counted = self._counted[self._injection.pacer.step, name]
        # A poller repeats its reads, so only the first of equal reads counts.
        if len(counted) == MOST_PER_STEP or (key in counted and not is_write):
            return "", 0
        counted.append(key)
        word = re.sub(r"[^\w.*/]+", "_", name).strip("_")  # commas separate faults, and shells split at blanks
        for kind in (FAILED_CALL, LOST_ANSWER) if is_write else (FAILED_CALL,):
            if self._injection.is_due(kind, len(counted), word):
                return kind, len(counted)
        return "", 0

    def _describe(self, kind: str, nth: int, call: str, request: Request) -> str:
        try:
            params = bytes(msgspec.json.decode(request.body, type=_Call).params)
        except msgspec.MsgspecError:  # a batch, or a request without a body
            params = b"" if request.body else request.target
        shown = " ".join(params.decode("ascii", "replace").split())
        shown = shown if len(shown) <= SHOWN_PARAMS else f"{shown[:SHOWN_PARAMS]}..."
        details = "" if shown in ("", "[]", "{}") else f" with {shown}"
        return (
            f"the program's call of {call}{details} {_ERRORS[kind]} (its call {nth} after {self._injection.step_text})"
        )
