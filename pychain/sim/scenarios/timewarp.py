"""The `timewarp` scenario measures how far false timestamps can lower the difficulty under a retarget rule.

BIP 54 describes the attack on Bitcoin's rule, and the rules that prevent it.
"""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta
from msgspec.structs import asdict

from pychain.base.topology import mesh
from pychain.chain.target import target_from_bits
from pychain.consensus.retarget import RETARGET_RULES
from pychain.sim.chronicle import Figures, ratio
from pychain.sim.participants.timewarper import TimeWarper
from pychain.sim.scenario import Delay, Parameters, Retarget, Scenario
from pychain.sim.scenarios.attack import ATTACKER, stop_attack
from pychain.sim.stage import GENESIS_WORK, PATIENCE, Stage, reward_key, spec_of

FUTURE_SPACINGS = 12
"""A timestamp may be this many block intervals ahead of a node's clock. On Bitcoin that is two hours."""
GRACE = 1
"""The grace period of BIP 54 in block intervals.

The BIP allows 12 for a window of 2,016, but windows are short here.
"""


class Timewarp(Parameters, frozen=True, kw_only=True):
    """The parameters of `timewarp`: one attacker, and honest miners with the rest of the hash rate."""

    retarget: Retarget = "bitcoin"
    alpha: Annotated[float, Meta(gt=0, lt=1, description="the attacker's share of the hash rate")] = 0.6
    window: Annotated[int, Meta(ge=12, le=2016, description="blocks from one retarget to the next")] = 40
    windows: Annotated[int, Meta(ge=2, le=6, description="windows that the attack lasts")] = 5
    interval: Annotated[int, Meta(ge=1, le=100_000, description="target seconds between blocks")] = 60
    nodes: Annotated[int, Meta(ge=1, le=50, description="honest miners, all connected to each other")] = 1
    delay: Delay = 20.0


class TimewarpFigures(Figures, kw_only=True):
    """The metrics of `timewarp`.

    difficulty: the final difficulty, relative to the initial one.
    fall: the factor by which the last retarget lowered it.
    attacker_share: the attacker's share of the chain's blocks.
    """

    difficulty: float
    fall: float
    attacker_share: float


def play(stage: Stage, timewarp: Timewarp) -> TimewarpFigures:
    """Run the time-warp attack for some retarget windows, and return how the difficulty changed."""
    known = RETARGET_RULES.named(timewarp.retarget, stage.plugins).parameters
    params = {name: value for name, value in (("window", timewarp.window), ("grace", GRACE)) if name in known}
    interval = timewarp.interval
    world = stage.open(spec_of(interval, timewarp.retarget, params, FUTURE_SPACINGS * interval), timewarp.delay)
    hash_rate = GENESIS_WORK / interval
    honest = stage.miners(mesh(timewarp.nodes), hash_rate * (1 - timewarp.alpha))
    attacker = world.add(
        ATTACKER,
        [host.name for host in honest],
        mine_to=reward_key(timewarp.nodes),
        hash_rate=hash_rate * timewarp.alpha,
        participant=TimeWarper(timewarp.window),
    )
    stage.chronicle.unheard = {ATTACKER}  # a block counts once the honest miners have it
    world.start()
    end = timewarp.windows * timewarp.window
    stage.play_to(end, interval * PATIENCE)
    stop_attack(stage, attacker, honest)
    stage.settle(honest, interval)
    figures = stage.close(honest)
    targets = [
        target_from_bits(entry.header.bits)
        for window in range(timewarp.windows + 1)
        if (entry := honest[0].node.queries.at(max(1, window * timewarp.window))) is not None
    ]
    chain = stage.chronicle.chain(honest[0])
    own = sum([stage.chronicle.finder[block_hash] == ATTACKER for block_hash in chain])
    return TimewarpFigures(
        **asdict(figures),
        difficulty=ratio(targets[0], targets[-1]),
        fall=ratio(targets[-1], targets[-2]),
        attacker_share=ratio(own, len(chain)),
    )


TIMEWARP = Scenario(
    "timewarp",
    "a miner that lies about its blocks' times: how far the difficulty falls",
    Timewarp,
    play,
    ("difficulty", "fall", "attacker_share", "deepest"),
)
