"""Selfish mining: a miner that withholds its blocks earns more than its share of the hash rate.

Source: I. Eyal and E. G. Sirer, "Majority is not Enough: Bitcoin Mining is Vulnerable", Financial Cryptography 2014.

Let the attacker have a share alpha of the hash rate, and let a share gamma of the honest miners mine on the attacker's
block in a tie. In the long run, the attacker's share of the chain's blocks is then (equation 8):

    alpha (1 - alpha)^2 (4 alpha + gamma (1 - 2 alpha)) - alpha^3
    -------------------------------------------------------------
                1 - alpha (1 + (2 - alpha) alpha)

This exceeds alpha if alpha is above the threshold (1 - gamma) / (3 - 2 gamma). For gamma 0, 0.5 and 1, the threshold is
1/3, 1/4 and 0.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from lab import Check, Estimate, Lab, formula, sign
from withheld import earned, points_on

from pychain.sim import expected_revenue, selfish

if TYPE_CHECKING:
    from matplotlib.axes import Axes

GAMMAS = (0.0, 0.5, 1.0)
THRESHOLD_MARGIN = 0.04
"""The sign of the gain is measured this far from the threshold, on both sides."""


def study(lab: Lab) -> list[Check]:
    """Checks the revenue at several values of alpha and gamma. The long form also checks the thresholds."""
    alphas = [0.1, 0.2, 0.3, 0.4] if lab.long else [0.35]
    points = [(alpha, gamma) for gamma in GAMMAS for alpha in alphas]
    measured = dict(zip(points, measure(lab, points, *((8, 200) if lab.long else (8, 50))), strict=True))
    checks = [
        formula(f"revenue at alpha {alpha}, gamma {gamma}", expected_revenue(alpha, gamma), measured[alpha, gamma])
        for alpha, gamma in points
    ]

    def draw(axes: Axes) -> None:
        shares = [share / 100 for share in range(1, 48)]
        axes.plot(shares, shares, "--", color="grey", label="honest")
        for gamma, colour in zip(GAMMAS, ("C0", "C1", "C2"), strict=True):
            axes.plot(shares, [expected_revenue(share, gamma) for share in shares], colour, label=f"gamma {gamma}")
            points_on(axes, alphas, [measured[alpha, gamma] for alpha in alphas], colour)

    lab.plot("selfish", "share of the hash rate", "share of the blocks", draw)
    return [*checks, *(thresholds(lab) if lab.long else [])]


def measure(lab: Lab, points: list[tuple[float, float]], seeds: int, blocks: int) -> list[Estimate]:
    """Returns the measured revenue for each pair of alpha and gamma."""
    return earned(lab, [(selfish, "selfish", alpha, gamma, {}) for alpha, gamma in points], seeds, blocks)


def thresholds(lab: Lab) -> list[Check]:
    """Checks that withholding blocks loses revenue below the threshold, and gains revenue above it."""
    limits = {gamma: (1 - gamma) / (3 - 2 * gamma) for gamma in GAMMAS}
    points = [
        (limit + side, gamma)
        for gamma, limit in limits.items()
        for side in (-THRESHOLD_MARGIN, THRESHOLD_MARGIN)
        if limit + side > 0
    ]
    return [
        sign(f"gain at alpha {alpha:.3f}, gamma {gamma}", expected_revenue(alpha, gamma) - alpha, found.mean - alpha)
        for (alpha, gamma), found in zip(points, measure(lab, points, 10, 400), strict=True)
    ]
