"""The memos of an application's calls, which any sender chooses.

A harness takes any input and returns. Whatever it raises is a bug.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import cache
from random import Random

from pychain.apps.calls import decode_call, encode_call
from pychain.apps.errors import BadCallError
from pychain.apps.values import Fields
from pychain.chain.transaction import MAX_MEMO_BYTES
from tests.apps.chain import HRP, Chain
from tests.apps.depot_twin import ACTIONS, draw_memo
from tests.apps.reference import parse_call

_PREFIX = b"app:depot."


@cache
def _parameters() -> dict[str, Fields]:
    return {name: method.parameters for name, method in Chain("depot").executor.definition.actions.items()}


def calls(data: bytes) -> None:
    """The decoder agrees with the reference implementation, and the values of a call encode to the same bytes."""
    rest = data[: MAX_MEMO_BYTES - len(_PREFIX)]
    try:
        action, arguments, _ = decode_call(rest, _parameters())
    except BadCallError as error:
        str(error).encode()  # the reason goes into a receipt, so it must be valid Unicode
        assert parse_call(rest, ACTIONS, HRP) is None
        return
    assert parse_call(rest, ACTIONS, HRP) == (action, arguments)
    assert encode_call("depot", action, _parameters()[action].build(arguments)) == _PREFIX + rest


def call_examples() -> Iterator[bytes]:
    random = Random(1)
    return (draw_memo(random).removeprefix(_PREFIX) for _ in range(200))
