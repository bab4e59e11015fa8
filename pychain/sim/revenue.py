"""The long-run revenue of a strategy that withholds blocks, and the best strategy, without a simulation.

The model is that of Sapirshtein, Sompolinsky and Zohar, "Optimal Selfish Mining Strategies in Bitcoin" (Financial
Cryptography 2016): blocks travel in no time, the attacker finds the next one with probability alpha, and in a tie a
share gamma of the honest miners works for the attacker. Revenue is the attacker's share of the chain's blocks.

A race lasts until all miners work on one branch again. The expected blocks that each side wins in a race are computed
by value iteration. The optimal revenue is the `share` at which the maximum of `own - share * all` over all strategies
is 0, where `own` is the attacker's expected blocks and `all` is the expected blocks of both sides.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from pychain.sim.participants.strategy import Action, Fork, Strategy

MAX_BRANCH = 20
"""At this branch length the attacker must publish its branch if it is longer, and otherwise give up.

With 40% of the hash rate, this cut-off costs less than 1% of its revenue.
"""
PRECISION = 3e-6
MAX_ROUNDS = 2_000

State = tuple[int, int, Fork]
"""The lengths of the attacker's branch and of the public branch, and the fork state."""
START = (0, 0, Fork.IRRELEVANT)


class Outcome(NamedTuple):
    """One possible result of an action.

    own, honest: the blocks of each side that become final.
    state: the next state, or None if the race is over.
    """

    probability: float
    own: int
    honest: int
    state: State | None


def outcomes(state: State, action: Action, alpha: float, gamma: float) -> list[Outcome]:
    """Returns the possible results of taking an action in a state and then waiting for the next block.

    alpha: the attacker's share of the hash rate.
    gamma: the share of the honest hash rate that mines on the attacker's branch in a tie.
    """
    own, public, fork = state
    if action is Action.ADOPT:
        return [Outcome(1, 0, public, None)]
    if action is Action.OVERRIDE:
        rest = own - public - 1
        if rest == 0:
            return [Outcome(1, public + 1, 0, None)]
        return [
            Outcome(alpha, public + 1, 0, (rest + 1, 0, Fork.IRRELEVANT)),
            Outcome(1 - alpha, public + 1, 0, (rest, 1, Fork.RELEVANT)),
        ]
    if action is Action.WAIT and fork is not Fork.ACTIVE:
        return [
            Outcome(alpha, 0, 0, (own + 1, public, Fork.IRRELEVANT)),
            Outcome(1 - alpha, 0, 0, (own, public + 1, Fork.RELEVANT)),
        ]
    # A tie. The next block is the attacker's, an honest one on the attacker's branch (which makes the published blocks
    # final), or an honest one on the public branch.
    return [
        Outcome(alpha, 0, 0, (own + 1, public, Fork.ACTIVE)),
        Outcome((1 - alpha) * gamma, public, 0, (own - public, 1, Fork.RELEVANT)),
        Outcome((1 - alpha) * (1 - gamma), 0, 0, (own, public + 1, Fork.RELEVANT)),
    ]


def allowed_actions(state: State) -> list[Action]:
    """Returns the actions that the attacker may take in a state."""
    own, public, fork = state
    last = [Action.OVERRIDE] if own > public else [Action.ADOPT]
    if max(own, public) >= MAX_BRANCH:
        return last
    return [*last, Action.WAIT, *([Action.MATCH] if fork is Fork.RELEVANT and own >= public > 0 else [])]


def revenue(strategy: Strategy, alpha: float, gamma: float) -> float:
    """Returns the fraction of the chain's blocks that a withholding strategy wins in the long run.

    alpha: the attacker's share of the hash rate.
    gamma: the share of the honest hash rate that mines on the attacker's branch in a tie.
    """

    def chosen(state: State) -> list[Action]:
        options = allowed_actions(state)
        return options if len(options) == 1 else [strategy(*state)]

    race = _Race(chosen, alpha, gamma)
    own, honest = race.solve(1, 0), race.solve(0, 1)
    return own / (own + honest)


def best_strategy(alpha: float, gamma: float) -> tuple[Strategy, float]:
    """Returns the optimal withholding strategy and its long-run share of the chain's blocks.

    alpha: the attacker's share of the hash rate.
    gamma: the share of the honest hash rate that mines on the attacker's branch in a tie.
    """
    race = _Race(allowed_actions, alpha, gamma)
    before, share = alpha / (1 - alpha), alpha  # an upper and a lower bound on the optimal revenue
    gain_before, gain = race.solve(1 - before, -before), race.solve(1 - share, -share)
    while abs(gain) > 10 * PRECISION and share != before:  # the secant method
        following = share - gain * (share - before) / (gain - gain_before)
        before, gain_before = share, gain
        share = max(alpha, following)
        gain = race.solve(1 - share, -share)
    return race.best(1 - share, -share), share


class _Move(NamedTuple):
    """An action in a state, with each side's expected finalized blocks and each next state's (probability, index)."""

    action: Action
    own: float
    honest: float
    after: list[tuple[float, int]]


class _Race:
    """The Markov decision process of one race: the states that the allowed actions can reach, and their values."""

    def __init__(self, actions: Callable[[State], list[Action]], alpha: float, gamma: float) -> None:
        found: dict[State, dict[Action, list[Outcome]]] = {}
        # Find all states that can be reached from the start.
        ahead = [START]
        while ahead:
            state = ahead.pop()
            if state not in found:
                options = [Action.WAIT] if state == START else actions(state)
                found[state] = {action: outcomes(state, action, alpha, gamma) for action in options}
                ahead.extend([each.state for several in found[state].values() for each in several if each.state])
        self._numbers = {state: at for at, state in enumerate(sorted(found, key=lambda state: (sum(state[:2]), state)))}
        self._moves = [[self._move(*option) for option in found[state].items()] for state in self._numbers]
        self._values = [0.0] * (len(found) + 1)
        """The value of each state, by index. The last entry is the end of the race, and stays 0."""

    def _move(self, action: Action, several: list[Outcome]) -> _Move:
        """Summarise the possible outcomes of an action. The index -1 stands for the end of the race."""
        return _Move(
            action,
            sum([each.probability * each.own for each in several]),
            sum([each.probability * each.honest for each in several]),
            [(each.probability, self._numbers[each.state] if each.state else -1) for each in several],
        )

    def solve(self, own: float, honest: float) -> float:
        """Returns the expected value of a race under the best actions, computed by value iteration.

        own, honest: the reward for each finalized block of the attacker and of the honest miners.
        """
        values = self._values
        moves = [[(own * a + honest * b, after) for _, a, b, after in several] for several in self._moves]
        upwards = list(enumerate(moves))
        downwards = upwards[::-1]
        for turn in range(MAX_ROUNDS):  # in both directions, so that values travel far in few rounds
            change = 0.0
            for at, several in upwards if turn % 2 else downwards:
                value = max([worth + sum([p * values[to] for p, to in after]) for worth, after in several])
                change = max(change, abs(value - values[at]))
                values[at] = value
            if change < PRECISION:
                break
        return values[self._numbers[START]]

    def best(self, own: float, honest: float) -> Strategy:
        """Returns the strategy that takes the best action in each state. Call `solve` with the same rewards first."""
        values = self._values

        def value(move: _Move) -> float:
            return own * move.own + honest * move.honest + sum([p * values[to] for p, to in move.after])

        best = {state: max(self._moves[at], key=value).action for state, at in self._numbers.items()}

        def choose(own: int, public: int, fork: Fork) -> Action:
            """Returns the best action. In a state outside the model, end the race."""
            return best.get((own, public, fork), Action.OVERRIDE if own > public else Action.ADOPT)

        return choose
