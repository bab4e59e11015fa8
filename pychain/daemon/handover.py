"""The private requests with which `pychain.testing` prepares a running node for the next test.

A program of the last test may still be running. So in a handover the node drops all connections, moves to new ports,
and replaces its passwords. Only a development node that has the user `TEST_USER` serves these requests.
"""

from typing import Annotated, Final

from msgspec import Meta, Struct

TEST_USER: Final = "pychain-test"
"""The user in the login of a test's nodes. Unlike the cookie, that login survives a restart."""
HANDOVER_PATH: Final = "/testing/handover"
FORGET_FAILURES_PATH: Final = "/testing/forget-failures"
"""After a POST to this path, the node logs a plugin's exception again, although it has logged one at that line."""

_Port = Annotated[int, Meta(ge=0, le=65_535)]


class Handover(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of a POST to `HANDOVER_PATH`. The response has the new contents of `ready.json`.

    ports: the loopback ports for peers, the API and Stratum. For 0, the node chooses a free port.
    password: the new password of `TEST_USER`.
    """

    ports: tuple[_Port, _Port, _Port]
    password: str
