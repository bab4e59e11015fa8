"""The JSON-RPC methods as a read-only API user gets them."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import NoReturn

from pychain.api.errors import Code, ForbiddenError
from pychain.api.method import Method


def read_only(methods: Mapping[str, Method]) -> dict[str, Method]:
    """Returns a table with the same names, in which each method that may change the node only raises ForbiddenError."""
    return {name: method if method.read_only else _forbid(method) for name, method in methods.items()}


def _forbid(method: Method) -> Method:
    return _ForbiddenMethod(**vars(replace(method, batching=None)))


class _ForbiddenMethod(Method):
    """A method that refuses every call, whatever its parameters are."""

    def bind(self, params: object) -> NoReturn:
        raise ForbiddenError(Code.MISC_ERROR, f"this API user can only read, so it cannot call '{self.name}'")
