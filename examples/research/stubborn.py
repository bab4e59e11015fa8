"""Stubborn mining: where it beats selfish mining.

Source: K. Nayak, S. Kumar, A. Miller and E. Shi, "Stubborn Mining: Generalizing Selfish Mining and Combining with an
Eclipse Attack", IEEE European Symposium on Security and Privacy 2016.

A selfish miner takes a certain win, and gives up when it is behind. A stubborn miner takes more risk, in up to three
ways:

- L (lead): when it is one block ahead, it publishes only as many blocks as the honest miners have.
- F (equal fork): it withholds the block that would break a tie.
- T (trail): it keeps mining its branch when it is one block behind.

The paper finds by simulation that LF is best if gamma is high, T is best if gamma is low and the attacker is large, and
selfish mining is best in between. Closed forms for L and LF were published later (Grunspan and Perez-Marco, "On
profitability of stubborn mining", arXiv:1808.01041), and `pychain.sim.revenue` agrees with them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from lab import Check, Lab, formula, sign
from withheld import Point, earned

from pychain.sim import Strategy, selfish, stubborn
from pychain.sim.revenue import revenue

if TYPE_CHECKING:
    from matplotlib.axes import Axes

STRATEGIES: dict[str, Strategy] = {
    "S": selfish,
    "L": stubborn(lead=True),
    "LF": stubborn(lead=True, equal_fork=True),
    "T": stubborn(trail=1),
    "LFT": stubborn(lead=True, equal_fork=True, trail=1),
}
REGIONS = [("LF", 0.4, 0.7), ("LF", 0.4, 0.1), ("LF", 0.379, 0.5), ("LF", 0.299, 0.5), ("T", 0.42, 0.0)]
"""The strategy, alpha and gamma of each checked point. LF beats selfish mining at the first point, but not at the
second. The next two points are 0.04 above and below LF's threshold for gamma 0.5, which is 0.339.
"""
VISIBLE = 0.01
"""The smallest gain that this number of runs can detect. T gains at most half of it, so only T's revenue is checked."""


def switches(name: str) -> dict[str, int]:
    """Returns the scenario's parameters for a strategy."""
    return {"lead": int("L" in name), "equal_fork": int("F" in name), "trail": int("T" in name)}


def study(lab: Lab) -> list[Check]:
    """Checks the revenue at several points against theory and against selfish mining."""
    places = REGIONS if lab.long else REGIONS[:1]
    points: list[Point] = [
        (STRATEGIES[name], "stubborn", alpha, gamma, switches(name)) for name, alpha, gamma in places
    ]
    checks = []
    for (name, alpha, gamma), found in zip(
        places, earned(lab, points, *((10, 300) if lab.long else (8, 50))), strict=True
    ):
        published, rival = revenue(STRATEGIES[name], alpha, gamma), revenue(selfish, alpha, gamma)
        place = f"{name} at alpha {alpha}, gamma {gamma}"
        checks.append(formula(f"revenue of {place}", published, found))
        if abs(published - rival) >= VISIBLE:
            checks.append(sign(f"gain over selfish mining of {place}", published - rival, found.mean - rival))
    lab.plot("stubborn", "share of the hash rate", "gamma", lambda axes: draw(axes, lab))
    return checks


def best(place: tuple[float, float]) -> str:
    """Returns the name of the strategy with the highest revenue for a pair of alpha and gamma."""
    return max(STRATEGIES, key=lambda name: revenue(STRATEGIES[name], *place))


def draw(axes: Axes, lab: Lab) -> None:
    """Plots the best strategy for each alpha and gamma."""
    steps = 10 if lab.long else 4
    places = [(0.15 + 0.25 * a / steps, g / steps) for a in range(steps + 1) for g in range(steps + 1)]
    chosen = lab.map(best, places)
    for colour, name in enumerate(STRATEGIES):
        inside = [place for place, other in zip(places, chosen, strict=True) if other == name]
        if inside:
            axes.scatter(*zip(*inside, strict=True), color=f"C{colour}", marker="s", label=name)
