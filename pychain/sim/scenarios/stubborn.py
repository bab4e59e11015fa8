"""Stubborn: a miner that withholds its blocks and takes more risks than a selfish miner, compared with theory.

Nayak, Kumar, Miller and Shi, "Stubborn Mining: Generalizing Selfish Mining and Combining with an Eclipse Attack"
(EuroS&P 2016).
"""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta

from pychain.sim.participants.strategy import stubborn
from pychain.sim.scenario import Scenario
from pychain.sim.scenarios.attack import attacker_control_variate
from pychain.sim.scenarios.duel import Duel, DuelFigures, play
from pychain.sim.stage import Stage


class Stubborn(Duel, frozen=True, kw_only=True):
    """The parameters of `stubborn`. With `lead`, `equal_fork` and `trail` all 0, the strategy is selfish mining."""

    lead: Annotated[
        int, Meta(ge=0, le=1, description="1: only match the public branch when it could be overridden")
    ] = 1
    equal_fork: Annotated[int, Meta(ge=0, le=1, description="1: withhold a block that breaks a tie")] = 1
    trail: Annotated[int, Meta(ge=0, le=10, description="blocks that it may fall behind without giving up")] = 0


def play_stubborn(stage: Stage, given: Stubborn) -> DuelFigures:
    """Run the stubborn-mining strategy that the parameters describe against honest miners."""
    return play(stage, given, stubborn(lead=bool(given.lead), equal_fork=bool(given.equal_fork), trail=given.trail))


STUBBORN = Scenario(
    "stubborn",
    "a miner that hides its blocks and takes more risks (Nayak et al. 2016): its revenue",
    Stubborn,
    play_stubborn,
    ("revenue", "expected_revenue", "found_share", "seen_gamma"),
    luck=attacker_control_variate,
)
