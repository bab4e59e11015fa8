"""Encodes JSON-RPC requests, and tells the node's own answers from those of a proxy.

The difference matters, because only the node's own error proves that it has not executed a call.
"""

import re
from collections.abc import Sequence
from http import HTTPStatus
from typing import Any, NamedTuple

import msgspec
from msgspec import UNSET, UnsetType

from pychain.client.connection import Response
from pychain.client.errors import INTERNAL_ERROR, ClientError, RefusedError, UnknownFormError, WrongTypeError
from pychain.client.login import NOT_SHOWN

MAX_ERROR_CHARACTERS = 300
"""How much of a response that is not JSON-RPC is quoted in the error message."""
_SEARCHED_BYTES = 64 * 1024
"""How much of such a response is searched for the login. It covers any login that begins in the quoted part."""
_REASON = re.compile("[a-z]+(-[a-z]+)+(?=: )")
"""Matches the code that begins a node's refusal of a transfer."""
_WRONG_VALUE = re.compile(r"^(Invalid (?:enum )?value) .*?(?=(?: - at `\$[^`]*`)?\Z)", re.DOTALL)
"""Matches a message of msgspec that quotes the decoded value, up to the value's position."""
_REQUEST_ERRORS = {
    (HTTPStatus.BAD_REQUEST, -32600),
    (HTTPStatus.INTERNAL_SERVER_ERROR, -32700),
    (HTTPStatus.INTERNAL_SERVER_ERROR, INTERNAL_ERROR),
}
"""The HTTP statuses and error codes with which a node refuses a whole request. Its other answers have status 200."""
_GATEWAY_CODES = range(-32099, -31999)
"""JSON-RPC reserves these codes for servers. Gateways use them for their own faults, and a node never does."""


class Call(NamedTuple):
    """One call in a batch. `params` is a sequence of positional parameters or a dict of named ones."""

    method: str
    params: Sequence[Any] | dict[str, Any] = ()


class Answers:
    """The answers to a batch of calls. A refusal is raised only if its answer is needed."""

    def __init__(self, calls: Sequence[Call], results: Sequence[Any | RefusedError]) -> None:
        self._results: dict[str, list[Any]] = {}
        for call, result in zip(calls, results, strict=True):
            self._results.setdefault(call.method, []).append(result)

    def __contains__(self, method: str) -> bool:
        return method in self._results

    def get(self, method: str, kind: Any = Any, index: int = 0) -> Any:
        """Returns the result of a call as the type `kind`, or raises its refusal. `index` counts the method's calls."""
        result = self._results[method][index]
        if isinstance(result, RefusedError):
            raise result
        try:
            return msgspec.convert(result, kind)
        except msgspec.ValidationError as error:
            raise _wrong_form(error) from None


class _Request(msgspec.Struct):
    id: int
    method: str
    params: Sequence[Any] | dict[str, Any]
    jsonrpc: str = "2.0"


class _Error(msgspec.Struct):
    code: int
    message: str


class _Answer(msgspec.Struct):
    """A JSON-RPC response. `result` is empty if that member is missing."""

    id: int | UnsetType | None = UNSET
    result: msgspec.Raw = msgspec.Raw()
    error: _Error | None = None


class _RestError(msgspec.Struct):
    error: _Error


_ANSWERS = msgspec.json.Decoder(_Answer | list[_Answer])


def encode_calls(calls: Sequence[Call]) -> bytes:
    """Returns the body of a request. A call's id is its position, and a single call is not sent as a batch."""
    requests = [_Request(number, call.method, call.params) for number, call in enumerate(calls)]
    try:
        return msgspec.json.encode(requests[0] if len(requests) == 1 else requests)
    except TypeError:
        for call in calls:
            _check_parameters(call)
        raise


def _check_parameters(call: Call) -> None:
    """Raises WrongTypeError for the first parameter of a call that has no JSON form."""
    for name, value in call.params.items() if isinstance(call.params, dict) else enumerate(call.params, 1):
        try:
            msgspec.json.encode(value)
        except TypeError as error:
            problem = f"parameter {name!r} of {call.method} cannot be sent as JSON ({error})"
            raise WrongTypeError(f"{problem}; pass text, numbers, lists, dicts, keys or wallets") from None


def decode_answers(response: Response, count: int) -> list[msgspec.Raw | RefusedError]:
    """Returns the encoded result or the refusal of each of `count` calls, in call order.

    Raises RefusedError if the node has refused a batch as a whole, and ClientError if the response is not the node's.
    """
    try:
        decoded = _ANSWERS.decode(response.body)
    except msgspec.MsgspecError, UnicodeDecodeError, RecursionError:
        raise _foreign_answer(response) from None
    if isinstance(decoded, list):
        # JSON-RPC lets a server answer a batch in any order, so the answers are matched by id.
        by_id = {answer.id: answer for answer in decoded}
        answers = [by_id.get(number, _Answer()) for number in range(count)]
    elif decoded.id is None and decoded.error is not None and (response.status, decoded.error.code) in _REQUEST_ERRORS:
        refusal = _refusal(response, decoded.error)
        if count > 1:
            raise refusal
        return [refusal]
    else:
        answers = [decoded]
    # A node answers a call that its user may not make with status 403.
    is_forbidden = response.status == HTTPStatus.FORBIDDEN and answers[0].error is not None
    if (
        not (response.status == HTTPStatus.OK or is_forbidden)
        or len(answers) != count
        or not all(map(_is_from_node, answers))
    ):
        raise _foreign_answer(response)
    return [each.result if each.error is None else _refusal(response, each.error) for each in answers]


def decode_result(answer: msgspec.Raw | bytes | RefusedError, result: Any) -> Any:
    """Decode a result as the type `result`.

    Raises the answer if it is a refusal, and UnknownFormError if the result does not have that type.
    """
    if isinstance(answer, RefusedError):
        raise answer
    try:
        return msgspec.json.decode(answer, type=result)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise _wrong_form(error) from None


def rest_error(path: str, response: Response, advice: str = "") -> ClientError:
    """Returns the error for a failed GET request, which is a RefusedError if the node has explained it.

    advice: the end of the message.
    """
    try:
        error = msgspec.json.decode(response.body, type=_RestError).error
    except msgspec.MsgspecError, UnicodeDecodeError, RecursionError:
        error = None
    if error is not None and _is_node_code(error.code):
        return _refusal(response, error, advice)
    return ClientError(f"the node refuses {path} with the status {response.status}: {quote_body(response)}{advice}")


def _is_from_node(answer: _Answer) -> bool:
    """Returns True if an answer has a result, or an error that a node could have given to a call."""
    if answer.error is None:
        return bool(answer.result)
    return isinstance(answer.id, int) and _is_node_code(answer.error.code)


def _is_node_code(code: int) -> bool:
    """Returns True if a node may use this error code. Proxies often use an HTTP status as their code."""
    return code < 0 and code not in _GATEWAY_CODES


def _foreign_answer(response: Response) -> ClientError:
    text = f"the answer is not JSON-RPC: {quote_body(response)} (HTTP status {response.status})"
    return ClientError(text + response.path_advice)


def _wrong_form(error: Exception) -> UnknownFormError:
    """Returns the error for a result that cannot be decoded. It names the place, and quotes no value."""
    return UnknownFormError(f"the node's answer has the wrong form: {_WRONG_VALUE.sub(r'\1', str(error))}")


def _refusal(response: Response, error: _Error, advice: str = "") -> RefusedError:
    """Returns the exception for a JSON-RPC error. If its message is left out, it keeps the `reason`."""
    message = response.login.hide_in_text(error.message)
    if message == NOT_SHOWN and (reason := _REASON.match(error.message)):
        message = f"{response.login.hide_in_text(reason[0])}: {NOT_SHOWN}"
    return RefusedError(error.code, message + advice)


def quote_body(response: Response) -> str:
    """Returns the beginning of a response's body, for an error message."""
    text = response.body[:_SEARCHED_BYTES].decode("utf-8", "replace")
    return response.login.hide_in_text(text, MAX_ERROR_CHARACTERS).strip()
