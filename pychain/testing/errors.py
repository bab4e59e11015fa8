"""The errors of the test kit. Real and simulated networks raise the same ones."""

from pychain.base.errors import PychainError
from pychain.client.errors import RefusedError as RpcError

__all__ = ["ProgramError", "RpcError", "UnansweredError", "WaitError"]

NETWORK_HAS_ENDED = (
    "the network has ended, because its `with` block or its test is over, "
    "or because its fixture has `return` instead of `yield`"
)


class WaitError(AssertionError):
    """Raised when a condition that a test waits for does not become true before the timeout.

    It is an AssertionError, so pytest reports it as an ordinary failure.
    """

    def __init__(self, text: str, network: object = None) -> None:
        """Create the error.

        Pass `network` if `text` already includes that network's state, so that pytest does not print it twice.
        """
        super().__init__(text)
        self.network = network


class ProgramError(AssertionError):
    """Raised when a `Program` cannot start, or has exited with an error. `network` is as in WaitError."""

    network: object = None


class UnansweredError(PychainError):
    """Raised when a node does not answer a call because it is stopped, paused or too slow."""
