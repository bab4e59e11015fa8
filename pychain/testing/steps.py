"""The data types of a fault schedule. Programs import them from `schedule`, which also reads and validates them."""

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
    """Sets the delay, loss and bandwidth of links. The fields are the arguments of `Network.lag`.

    All links are affected, unless `between` selects one link or `to` selects the traffic that one node receives.
    """

    ms: float = 0.0
    jitter: float = 0.0
    loss: float = 0.0
    bandwidth: int = 0
    between: tuple[Index, Index] | None = None
    to: Index | None = None


class Reorg(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Replaces the last `depth` blocks with a branch of `depth + add` blocks, which node `on` mines immediately."""

    depth: Annotated[int, Meta(ge=1, le=1000)]
    add: Annotated[int, Meta(ge=1, le=1000)] = 1
    on: Index | None = None


class Step(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """One `[[at]]` table of a schedule: a trigger and its actions.

    The trigger is a `time` after the start, a `height`, or an interval (`every`). All actions happen at the same
    moment, in the order of these fields.
    """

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
    """The settings of one node in a schedule.

    share: its relative hash rate. The default of each node is 1.
    strategy: the name of the participant that controls it. Only simulated nodes can have one.
    program: the `pychain` executable of another installation. Only real nodes can have one.
    """

    node: Index
    share: Annotated[float, Meta(ge=0, le=1e6)] = 1.0
    strategy: str = ""
    program: str = ""


class Expect(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The conditions that must hold after mining and load have stopped."""

    converged_within: Duration = "30s"
    supply_exact: bool = True
    lost_transfers: Annotated[int, Meta(ge=0)] = 0


class Schedule(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A fault schedule (docs/topics/devnet.md).

    blocks: the mean block interval of the whole network.
    transfers: the transfers sent per second.
    node: the settings of individual nodes.
    at: the steps.
    """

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
