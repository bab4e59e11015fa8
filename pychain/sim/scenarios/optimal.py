"""Optimal: a miner that withholds its blocks by the best strategy for its share and gamma, solved before the run.

Sapirshtein, Sompolinsky and Zohar, "Optimal Selfish Mining Strategies in Bitcoin" (Financial Cryptography 2016).
"""

from __future__ import annotations

from pychain.sim.revenue import best_strategy
from pychain.sim.scenario import Scenario
from pychain.sim.scenarios.attack import attacker_control_variate
from pychain.sim.scenarios.duel import Duel, DuelFigures, play
from pychain.sim.stage import Stage


def play_optimal(stage: Stage, duel: Duel) -> DuelFigures:
    """Compute the optimal withholding strategy for alpha and gamma, and run it against honest miners."""
    strategy, _ = best_strategy(duel.alpha, duel.gamma)
    return play(stage, duel, strategy)


OPTIMAL = Scenario(
    "optimal",
    "a miner that hides its blocks by the best strategy there is (Sapirshtein et al. 2016)",
    Duel,
    play_optimal,
    ("revenue", "expected_revenue", "found_share", "seen_gamma"),
    luck=attacker_control_variate,
)
