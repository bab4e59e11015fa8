"""Network topologies. Each function returns, for every node, the indexes of the nodes that it dials."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from types import MappingProxyType

Dials = list[list[int]]


def line(count: int) -> Dials:
    """Each node dials the one before it."""
    return [[node - 1] if node else [] for node in range(count)]


def ring(count: int) -> Dials:
    """A line whose first node dials the last one."""
    return [[count - 1], *line(count)[1:]] if count > 2 else line(count)


def mesh(count: int) -> Dials:
    """Each node dials all before it."""
    return [list(range(node)) for node in range(count)]


def star(count: int) -> Dials:
    """Each node dials the first."""
    return [[0] if node else [] for node in range(count)]


SHAPES: Mapping[str, Callable[[int], Dials]] = MappingProxyType(
    {"mesh": mesh, "full": mesh, "line": line, "ring": ring, "star": star}
)
