"""Errors of simulations."""

from __future__ import annotations


class NotReachedError(AssertionError):
    """A condition did not become true within its limit of virtual time. The message names the seed."""
