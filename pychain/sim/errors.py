"""The error of a simulation that times out.

It is not in `world`, because mypyc compiles that module and cannot compile a subclass of AssertionError.
"""

from __future__ import annotations


class NotReachedError(AssertionError):
    """A condition did not become true within its limit of virtual time. The message names the seed."""
