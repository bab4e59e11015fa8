"""Selfish: a miner that withholds its blocks, and its revenue compared with theory.

Eyal and Sirer, "Majority is not Enough: Bitcoin Mining is Vulnerable" (Financial Cryptography 2014).
"""

from __future__ import annotations

from pychain.base.errors import ConfigError
from pychain.sim.participants.strategy import selfish
from pychain.sim.scenario import Grid, Scenario
from pychain.sim.scenarios.attack import attacker_control_variate
from pychain.sim.scenarios.duel import Duel, DuelFigures, play
from pychain.sim.stage import Stage


def expected_revenue(alpha: float, gamma: float) -> float:
    """Returns a selfish miner's theoretical share of the chain's blocks (Eyal and Sirer, equation 8).

    alpha: its share of the hash rate.
    gamma: the share of the honest hash rate that mines on its branch in a tie.
    """
    above = alpha * (1 - alpha) ** 2 * (4 * alpha + gamma * (1 - 2 * alpha)) - alpha**3
    return above / (1 - alpha * (1 + (2 - alpha) * alpha))


def play_selfish(stage: Stage, duel: Duel) -> DuelFigures:
    """Run Eyal and Sirer's selfish-mining strategy against honest miners."""
    return play(stage, duel, selfish)


def with_gamma(grid: Grid) -> Grid:
    """Translate the parameters `near` and `nodes` of version 0.1 into `gamma`.

    In that version, `near` of the `nodes` honest miners saw the attacker's block first, except for the miner whose own
    block made the tie.
    """
    if "gamma" in grid or not grid.keys() & {"near", "nodes"}:
        return grid
    try:
        miners = [(int(near), int(nodes)) for near in grid.get("near", [0]) for nodes in grid.get("nodes", [2])]
    except ValueError:
        raise ConfigError("scenario 'selfish': near and nodes must be whole numbers") from None
    if not all(0 <= near <= nodes and nodes for near, nodes in miners):
        raise ConfigError("scenario 'selfish': near must be at most nodes")
    gammas = [near * (nodes - 1) / nodes**2 for near, nodes in miners]
    return {name: values for name, values in grid.items() if name not in ("near", "nodes")} | {"gamma": gammas}


SELFISH = Scenario(
    "selfish",
    "a miner that hides its blocks (Eyal and Sirer 2014): its revenue against its share",
    Duel,
    play_selfish,
    ("revenue", "expected_revenue", "found_share", "seen_gamma"),
    todays=with_gamma,
    luck=attacker_control_variate,
)
