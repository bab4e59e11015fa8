"""Compares the requests of a program under test. Two requests are equal if they differ only in their JSON-RPC ids."""

from typing import Any, NamedTuple

import msgspec
from msgspec import Raw, Struct

from pychain.api.http.message import Request, Response


class _Call(Struct):
    method: str
    params: Raw = Raw()
    id: int | float | str | None = None


class ParsedRequest(NamedTuple):
    """What a request asks for.

    key: the same for equal requests.
    methods, ids: those of its JSON-RPC calls, if it has any.
    """

    key: tuple[object, ...]
    methods: list[str]
    ids: list[object]


def parse_request(request: Request) -> ParsedRequest:
    try:
        decoded = msgspec.json.decode(request.body, type=_Call | list[_Call])
    except msgspec.MsgspecError, UnicodeError, RecursionError:
        return ParsedRequest((request.target, request.body), [], [])
    is_batch = isinstance(decoded, list)
    calls = decoded if isinstance(decoded, list) else [decoded]
    # A call without an id may get no answer, so it differs from a call with one.
    key = request.target, is_batch, *[(call.method, bytes(call.params), call.id is None) for call in calls]
    return ParsedRequest(key, [call.method for call in calls], [call.id for call in calls])


def readdress(response: Response, earlier: ParsedRequest, later: ParsedRequest) -> Response:
    """Returns the response to a request in a form that answers an equal, later request."""
    if earlier.ids == later.ids:
        return response
    try:
        decoded: Any = msgspec.json.decode(response.body, type=dict[str, Raw] | list[dict[str, Raw]])
    except msgspec.MsgspecError:  # a refusal in plain text has no id
        return response
    new_ids = dict(zip(earlier.ids, later.ids, strict=True))
    for answer in decoded if isinstance(decoded, list) else [decoded]:
        answer["id"] = new_ids.get(msgspec.json.decode(answer.get("id", b"null")))
    return msgspec.structs.replace(response, body=msgspec.json.encode(decoded))
