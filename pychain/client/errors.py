"""The exceptions that the client raises."""

from __future__ import annotations

from pychain.base.errors import PychainError


class ClientError(PychainError):
    """A call to a node failed. This is the base class of all client errors."""


class UnreachableError(ClientError):
    """The node cannot be reached, because it is not running, refused the connection or closed it."""


class UnauthorizedError(ClientError):
    """The node rejected the user name or password."""


class UnknownFormError(ClientError):
    """The node's result does not have the format that this version of the client expects."""


class RefusedError(ClientError):
    """The node returned a JSON-RPC error.

    code: the error code, as listed in docs/api.md.
    message: the explanation for people.
    """

    def __init__(self, code: int, message: str) -> None:
        super().__init__(message)
        self.code = code
        self.message = message
