"""The parts of a fault schedule as data. `schedule` reads and checks them, and is where programs import them from."""

from __future__ import annotations

from typing import Annotated

import msgspec
from msgspec import Meta

from pychain.base.time import parse_duration
from pychain.devnet.network import MAX_NODES

MAX_STEPS = 10_000
TAIL_S = 10.0
"""How long a schedule without a `stop` goes on after its last step with a `time`."""

Duration = Annotated[str, Meta(description="a time such as `12s`, `500ms`, `2m` or `1h`")]
Index = Annotated[int, Meta(ge=0, lt=MAX_NODES)]
Share = Annotated[float, Meta(ge=0, le=1)]


class Lag(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The quality of all links, or of the link between two nodes, or (`to`) only of what one of them receives."""

    ms: float = 0.0
    jitter: float = 0.0
    loss: float = 0.0
    bandwidth: int = 0
    between: tuple[Index, Index] | None = None
    to: Index | None = None


class Reorg(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A competing branch, mined at once by one node."""

    depth: Annotated[int, Meta(ge=1, le=1000)]
    add: Annotated[int, Meta(ge=1, le=1000)] = 1
    on: Index | None = None


class Step(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The events at a time after the start, once a height is reached, or again and again. All that one step names
    happens at once, in the order of these fields."""

    time: Duration | None = None
    height: Annotated[int, Meta(ge=1)] | None = None
    every: Duration | None = None
    heal: bool = False
    partition: list[list[Index]] | None = None
    lag: Lag | None = None
    resume: list[Index] = []
    restart: list[Index] = []
    kill: list[Index] = []
    pause: list[Index] = []
    reorg: Reorg | None = None
    stop: bool = False


class NodePlan(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The settings of one node. share: of the blocks, compared with the others' 1. strategy: the participant that
    drives it, in virtual time. program: another installation's `pychain`, for processes."""

    node: Index
    share: Annotated[float, Meta(ge=0, le=1e6)] = 1.0
    strategy: str = ""
    program: str = ""


class Expect(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The conditions after the end of mining and load."""

    converged_within: Duration = "30s"
    supply_exact: bool = True
    lost_transfers: Annotated[int, Meta(ge=0)] = 0


class Schedule(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A whole schedule. blocks: the mean time between blocks of all nodes together. transfers: per second."""

    nodes: Annotated[int, Meta(ge=1, le=MAX_NODES)]
    topology: str = "mesh"
    seed: int = 0
    network: str = "dev"
    blocks: Duration = "2s"
    transfers: Annotated[float, Meta(ge=0, le=1000)] = 2.0
    node: list[NodePlan] = []
    at: Annotated[list[Step], Meta(max_length=MAX_STEPS)] = []
    expect: Expect = Expect()


def first_due_s(step: Step) -> float | None:
    """Returns the second at which a step first happens, or None if that depends on the height."""
    duration = step.every if step.time is None else step.time
    return None if duration is None else parse_duration(duration)


def last_timed_s(schedule: Schedule) -> float:
    """Returns the latest `time` of any step."""
    return max([parse_duration(step.time) for step in schedule.at if step.time is not None], default=0.0)


def end_s(schedule: Schedule) -> float | None:
    """Returns the second at which mining and load end at the latest, or None if only a height ends them."""
    stops = [first_due_s(step) for step in schedule.at if step.stop]
    return min([each for each in stops if each is not None], default=None) if stops else last_timed_s(schedule) + TAIL_S
