"""JSON-RPC over one HTTP body: requests and batches in, the response's bytes and HTTP status out.

A request with `"jsonrpc": "2.0"` follows that specification; any other is served as Bitcoin Core serves its 1.x
clients: both `result` and `error` in the answer, an HTTP status by error, and an answer even if the id is missing.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from http import HTTPStatus
from types import CoroutineType
from typing import Any

import msgspec

from pychain.api.errors import Code, RpcError, told
from pychain.api.http.message import JSON, SNIFF_NOT, Caller, Response
from pychain.api.http.message import Request as HttpRequest
from pychain.api.meters import CallMeter
from pychain.api.method import Method
from pychain.api.runtime import Clock
from pychain.api.unknown_methods import substitute
from pychain.base.text import MAX_NAME
from pychain.base.time import NS

MAX_BATCH_CALLS = 1_000
"""Enough for any honest batch; it bounds the work and the answers that one request can cause. Each call of a longer one
gets an error, since clients look for an answer to each."""
MAX_REFUSED_CALLS = 4_000
"""A longer batch gets a single error, because one for each element could be forty times as large as the request."""
MAX_BATCH_ANSWER_BYTES = 64_000_000
"""Once a batch's answers exceed this, no further calls are executed: the whole answer is held in memory."""
UNKNOWN = "unknown"
"""The name under which calls of unknown methods are counted."""
NEEDS_ERROR = b"AuthServiceProxy/"
"""The user agent of python-bitcoinrpc and its kin. It writes `"jsonrpc": "2.0"` into batches, but fails on answers
without `error`, as Bitcoin Core gave them before version 28; so its batches are answered as those of 1.x clients."""
OPERATOR = b"x-pychain-operator"
"""The header of pychain's own commands. Its value is their version."""
OF_0_2 = b"1"
"""Version 0.2's commands sent this instead."""
_SLICE_NS = NS // 200
"""After 5 ms of a batch, yield to everything else."""

HEADERS = (JSON, SNIFF_NOT)


class _Request(msgspec.Struct):
    """A request object, not yet checked; other members are ignored, as in Core."""

    jsonrpc: Any = None
    id: Any = msgspec.UNSET
    method: Any = None
    params: Any = None

    @property
    def is_2(self) -> bool:
        return bool(self.jsonrpc == "2.0")

    @property
    def is_notification(self) -> bool:
        return self.id is msgspec.UNSET and self.is_2


class _Error(msgspec.Struct):
    code: int
    message: str


class _Result2(msgspec.Struct):
    result: Any
    id: Any
    jsonrpc: str = "2.0"


class _Failure2(msgspec.Struct):
    error: _Error
    id: Any
    jsonrpc: str = "2.0"


class _Answer1(msgspec.Struct):
    result: Any
    error: _Error | None
    id: Any


class _Done(msgspec.Struct, gc=False):
    """An executed call: its encoded answer, and the HTTP status if it is alone in a body."""

    status: HTTPStatus
    body: bytes
    failed: bool


_NOTHING = Response(HTTPStatus.NO_CONTENT, b"", ())
"""The answer to notifications."""
_OK = HTTPStatus.OK
_STATUS_1 = {
    Code.INVALID_REQUEST: HTTPStatus.BAD_REQUEST,
    Code.METHOD_NOT_FOUND: HTTPStatus.NOT_FOUND,
}
"""Core's statuses for errors of 1.x; all others are 500."""

_body_decoder = msgspec.json.Decoder()
_request_decoder = msgspec.json.Decoder(_Request)
_encode = msgspec.json.Encoder().encode
_BEFORE_RESULT = b'{"result":'
"""The beginning of each answer with a result."""


class JsonRpc:
    """Serves a table of methods; `context` is the first argument of each."""

    def __init__(
        self,
        methods: Mapping[str, Method],
        context: object,
        meter: CallMeter,
        clock: Clock,
        core_help: Callable[[str], str] | None = None,
    ) -> None:
        """`core_help`: the help for a method, where Core's clients call: as Core they get it for a wrong number of
        parameters, and an empty list for an empty batch."""
        self._core_help = core_help
        self._methods = methods
        self._context = context
        self._meter = meter
        self._mono_ns = clock.mono_ns
        self._sleep = clock.sleep

    def serve(self, http: HttpRequest) -> Response | Awaitable[Response]:
        """Execute a body's request or batch, at once if nothing has to wait."""
        try:
            request = _request_decoder.decode(http.body)
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError):
            return self._serve_other(http)
        if http.headers.get(OPERATOR) == OF_0_2:
            _complete(request)
        outcome = self._begin(request, http.caller)
        return _respond(request, outcome) if isinstance(outcome, _Done) else self._finish(request, outcome)

    async def _finish(self, request: _Request, outcome: Awaitable[_Done]) -> Response:
        return _respond(request, await outcome)

    async def _serve_other(self, http: HttpRequest) -> Response:
        """A body that is not a request object: a batch, or an error."""
        wants_error = http.headers.get(b"user-agent", b"").startswith(NEEDS_ERROR)
        try:
            document = _body_decoder.decode(http.body)
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError):
            return _refusal(Code.PARSE_ERROR, "the body is not JSON")
        if not isinstance(document, list):
            return _refusal(Code.INVALID_REQUEST, "a request is an object, a batch is a list of them")
        if not document and self._core_help is None:
            return _refusal(Code.INVALID_REQUEST, "the batch is empty")
        refused: RpcError | None = None
        if len(document) > MAX_BATCH_CALLS:
            text = f"a batch has at most {MAX_BATCH_CALLS} calls: none of these {len(document)} was executed"
            if len(document) > MAX_REFUSED_CALLS or not any(isinstance(part, dict) for part in document):
                return _refusal(Code.INVALID_REQUEST, text)
            refused = RpcError(Code.INVALID_REQUEST, text)
        answers: list[bytes] = []
        room = MAX_BATCH_ANSWER_BYTES
        turn_ends_ns = self._mono_ns() + _SLICE_NS
        for part in document:
            try:
                request = msgspec.convert(part, _Request)
            except msgspec.ValidationError:
                answers.append(_encode(_Failure2(_Error(Code.INVALID_REQUEST, "a request is an object"), None)))
                continue
            if wants_error:
                request.jsonrpc = None
            if room <= 0:
                refused = RpcError(Code.MISC_ERROR, "the batch's previous answers reached its size limit")
            if refused is not None:
                done = _failed(request, refused)
            else:
                outcome = self._begin(request, http.caller)
                done = outcome if isinstance(outcome, _Done) else await outcome
            if not request.is_notification:
                answers.append(done.body)
                room -= len(done.body)
            if self._mono_ns() >= turn_ends_ns:
                await self._sleep(0)
                turn_ends_ns = self._mono_ns() + _SLICE_NS
        if document and not answers:
            return _NOTHING
        return Response(HTTPStatus.OK, b"[" + b",".join(answers) + b"]", HEADERS)

    def _begin(self, request: _Request, caller: Caller) -> _Done | Awaitable[_Done]:
        """Call a method. An exception becomes the answer's error; a result is encoded at once."""
        name = UNKNOWN
        began_ns = self._mono_ns()
        try:
            method = self._method(request.method)
            name = method.name
            result = method.function(self._context, *method.bind(request.params))
            if isinstance(result, CoroutineType):
                return self._await(request, method, result, caller, began_ns)
            done = _succeeded(request, result)
        except Exception as error:
            refusal = told(name, error)
            if refusal.code is Code.INVALID_PARAMS and self._core_help is not None:
                refusal = RpcError(Code.MISC_ERROR, self._core_help(name))
            done = _failed(request, refusal)
        self._meter.done(name, self._mono_ns() - began_ns, failed=done.failed)
        return done

    async def _await(
        self, request: _Request, method: Method, result: Awaitable[Any], caller: Caller, began_ns: int
    ) -> _Done:
        failed = True  # as it stays if the caller disconnects
        self._meter.waits(result, method.name, began_ns)
        try:
            done = _succeeded(request, await (_while_there(result, caller) if method.waits else result))
            failed = False
        except Exception as error:
            done = _failed(request, told(method.name, error))
        finally:
            self._meter.answered(result)
            self._meter.done(method.name, self._mono_ns() - began_ns, failed=failed)
        return done

    def _method(self, name: object) -> Method:
        if not isinstance(name, str):
            raise RpcError(Code.INVALID_REQUEST, "method is missing or not a string")
        method = self._methods.get(name)
        if method is None:
            instead = substitute(name, self._methods)
            raise RpcError(Code.METHOD_NOT_FOUND, f"method '{name[:MAX_NAME]}' is unknown: {instead}")
        return method


def _complete(request: _Request) -> None:
    """`pychain wallet history` of 0.2 expects pending payments without asking. People who miss theirs pay twice."""
    if request.method == "getaccounthistory" and isinstance(request.params, list) and len(request.params) == 3:
        request.params.append(True)


async def _while_there(result: Awaitable[Any], caller: Caller) -> Any:
    """The result of a method that may wait for ever, unless its caller disconnects first."""
    caller.waits(True)
    try:
        return await result
    finally:
        caller.waits(False)


def _succeeded(request: _Request, result: Any) -> _Done:
    request_id = None if request.id is msgspec.UNSET else request.id
    embedded = msgspec.Raw() if isinstance(result, msgspec.Raw) else result
    answer = _encode(_Result2(embedded, request_id) if request.is_2 else _Answer1(embedded, None, request_id))
    if embedded is not result:  # it may have many megabytes: copy it once, where the encoder would do so repeatedly
        answer = b"".join((_BEFORE_RESULT, result, answer[len(_BEFORE_RESULT) :]))
    return _Done(_OK, answer, False)


def _failed(request: _Request, error: RpcError) -> _Done:
    request_id = None if request.id is msgspec.UNSET else request.id
    failure = _Error(error.code, error.message)
    if request.is_2:
        return _Done(HTTPStatus.OK, _encode(_Failure2(failure, request_id)), True)
    status = _STATUS_1.get(error.code, HTTPStatus.INTERNAL_SERVER_ERROR)
    return _Done(status, _encode(_Answer1(None, failure, request_id)), True)


def _respond(request: _Request, done: _Done) -> Response:
    return _NOTHING if request.is_notification else Response(done.status, done.body, HEADERS)


def _refusal(code: Code, message: str) -> Response:
    """The answer to a body that is no request at all: nothing tells its version, so it is 2.0's, with Core's status."""
    status = HTTPStatus.INTERNAL_SERVER_ERROR if code is Code.PARSE_ERROR else HTTPStatus.BAD_REQUEST
    return Response(status, _encode(_Failure2(_Error(code, message), None)), HEADERS)
