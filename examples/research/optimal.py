"""Optimal selfish mining: the best that a miner can do by withholding blocks.

Source: A. Sapirshtein, Y. Sompolinsky and A. Zohar, "Optimal Selfish Mining Strategies in Bitcoin", Financial
Cryptography 2016.

After each block, the attacker adopts the public branch, overrides it, matches it or waits. Its revenue is the highest R
for which the expected value of own (1 - R) - honest R is 0, where own and honest count the blocks in the chain.
`pychain.sim.revenue` solves this by value iteration. Table 1 of the paper has the results for gamma 0. Our solver
truncates branches earlier, which lowers the revenue by up to 1%.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from lab import Check, Lab, check_formula
from withheld import Point, measure_revenue, plot_revenue

from pychain.sim import best_strategy, selfish
from pychain.sim.revenue import revenue

if TYPE_CHECKING:
    from matplotlib.axes import Axes

TABLE_1 = {1 / 3: 0.33707, 0.35: 0.37077, 0.375: 0.42600, 0.4: 0.48866}
"""The revenue by alpha for gamma 0."""
TRUNCATION_LOSS = 0.01
"""The share by which the solver's revenue may be below the paper's, because it truncates branches earlier."""


def study(lab: Lab) -> list[Check]:
    """Checks the solver against the paper, and the simulation against the solver."""
    alphas = list(TABLE_1) if lab.long else [0.35]
    solutions = {alpha: best_strategy(alpha, 0) for alpha in alphas}
    solved = {alpha: share for alpha, (_, share) in solutions.items()}
    points = [Point(strategy, "optimal", alpha, gamma=0) for alpha, (strategy, _) in solutions.items()]
    measured = measure_revenue(lab, points, seeds=8, blocks=250 if lab.long else 50)

    def draw(axes: Axes) -> None:
        axes.plot(alphas, [revenue(selfish, alpha, 0) for alpha in alphas], "C1", label="selfish mining")
        axes.plot(alphas, [TABLE_1[alpha] for alpha in alphas], "C0", label="best strategy, table 1")
        plot_revenue(axes, alphas, measured, "C0")

    lab.plot("optimal", "share of the hash rate", "share of the blocks", draw)
    return [
        *[
            Check(
                f"solved at alpha {alpha:.3f}",
                TABLE_1[alpha],
                share,
                TABLE_1[alpha] * (1 - TRUNCATION_LOSS),
                TABLE_1[alpha],
            )
            for alpha, share in solved.items()
        ],
        *[
            check_formula(f"revenue at alpha {alpha:.3f}", solved[alpha], each)
            for alpha, each in zip(alphas, measured, strict=True)
        ],
    ]
