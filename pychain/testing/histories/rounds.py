"""Draws the faults of a round, combines them with journeys, and runs them."""

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, ExitStack, closing
from dataclasses import dataclass, field
from random import Random

from pychain.testing.histories import journeys, machine_faults, node_faults, reorgs
from pychain.testing.histories.bounds import Fault
from pychain.testing.histories.journeys import Journey
from pychain.testing.histories.stage import Stage

type Condition = Callable[[Stage, Random], AbstractContextManager[None]]

FAULTS_PER_ROUND = 3
ALL_MOVES = 99
LASTING_MOVES = (1, 2, ALL_MOVES)
"""For how many of a journey's moves a condition holds."""
DOWN_MOVES = (0, 0, 0, *LASTING_MOVES)
"""Every second killed program is back at once, so that it finds its own transfers still pending."""
_JOURNEYS: dict[Fault, Journey] = {
    Fault.REORG: reorgs.reorg,
    Fault.REWARD: journeys.reward,
    Fault.BUMP: journeys.bump,
    Fault.DROP: journeys.drop,
    Fault.LEAVE_OUT: journeys.leave_out,
    Fault.FLOOD: journeys.flood,
}
_OF_CALLS: dict[Fault, Condition] = {Fault.BAD_CALLS: node_faults.bad_calls, Fault.LAGGING: node_faults.lagging}
_OF_MACHINE: dict[Fault, Condition] = {
    Fault.KILL: machine_faults.kill,
    Fault.PAUSE: machine_faults.pause,
    Fault.FULL_DISK: machine_faults.full_disk,
}
_OF_ABSENCE: dict[Fault, Condition] = {Fault.OUTAGE: node_faults.outage, Fault.PARTITION: node_faults.partition}
"""These get a plain journey, because the faults of the chain need all nodes."""
_CARDS = {Fault.REORG: 2, Fault.KILL: 3, Fault.FULL_DISK: 2, Fault.LAGGING: 2}
"""The faults that the deck has more than once, because much depends on their moment."""


def explain_absence(stage: Stage, fault: Fault) -> str | None:
    """Returns why a fault is not in the deck, or None if it is."""
    bounds = stage.bounds
    if fault in bounds.without:
        return "in `without`"
    if fault in _OF_MACHINE and not stage.programs.all:
        return "no process"
    obstacles = {
        Fault.REORG: (bounds.deepest_reorg == 0, "the deepest has depth 0"),
        Fault.REWARD: (not bounds.watch, "no `watch`"),
        Fault.DRAIN: (not bounds.drain, "no `drain`"),
        Fault.LAGGING: (not bounds.load_balanced, "not `load_balanced`"),
        Fault.PARTITION: (len(stage.nodes.network) == 1, "one node"),
        Fault.FULL_DISK: (not machine_faults.can_count_writes(), "needs Linux"),
    }
    is_absent, reason = obstacles.get(fault, (False, ""))
    return reason if is_absent else None


@dataclass
class _Plan:
    """A journey with the conditions that it meets, of which at most one is the machine's and one the nodes'."""

    fault: Fault | None = None
    conditions: list[Fault] = field(default_factory=list)

    def has_room_for(self, condition: Fault) -> bool:
        if condition in _OF_ABSENCE and self.fault is not None:
            return False
        return all((each in _OF_MACHINE) != (condition in _OF_MACHINE) for each in self.conditions)


class Rounds:
    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self._deck: list[Fault] = []

    def run(self, draw: Random) -> None:
        """Run the steps of one round, and end its faults."""
        __tracebackhide__ = True
        stage, faults = self._stage, self._deal_faults(draw)
        plans = _combine(draw, faults)
        seeds = [draw.random() for _ in plans]  # so that the program's behaviour on one journey changes no other
        if Fault.DRAIN in faults and stage.payers.drain(draw):
            stage.journal.has_fault = True
            stage.mine(draw, stage.bounds.final_depth)
        for plan, seed in zip(plans, seeds, strict=True):
            stage.journal.has_fault |= bool(plan.fault or plan.conditions)
            self._travel(plan, Random(seed))

    def _deal_faults(self, draw: Random) -> list[Fault]:
        """Returns the faults of a round. Few kinds make a short report, and the deck brings all kinds into a run."""
        if len(self._deck) < FAULTS_PER_ROUND:
            possible = [fault for fault in Fault if explain_absence(self._stage, fault) is None]
            cards = [fault for fault in possible for _ in range(_CARDS.get(fault, 1))]
            self._deck += draw.sample(cards, len(cards))
        dealt, self._deck = self._deck[:FAULTS_PER_ROUND], self._deck[FAULTS_PER_ROUND:]
        return [fault for fault in dealt if explain_absence(self._stage, fault) is None]  # `watch` may have shrunk

    def _travel(self, plan: _Plan, draw: Random) -> None:
        """Make the moves of a journey, and begin and end its conditions between them."""
        __tracebackhide__ = True
        stage = self._stage
        journey = journeys.plain if plan.fault is None else _JOURNEYS[plan.fault]
        with ExitStack() as cleanup:
            spans = [_Span(stage, fault, Random(draw.random())) for fault in plan.conditions]
            moves = cleanup.enter_context(closing(journey(stage, Random(draw.random()))))
            for span in spans:
                cleanup.enter_context(span.stack)
            number = 0
            while True:
                for span in spans:
                    span.update(number)
                if next(moves, _END) is _END:
                    break
                stage.end_move(draw)
                number += 1
        stage.judge()


_END = object()


class _Span:
    """The moves of a journey during which a condition holds."""

    def __init__(self, stage: Stage, fault: Fault, draw: Random) -> None:
        self._stage = stage
        self._draw = draw
        self._condition = (_OF_CALLS | _OF_MACHINE | _OF_ABSENCE)[fault]
        self._begin = draw.randint(0, 2)
        self._end = self._begin + stage.deal(draw, DOWN_MOVES if fault is Fault.KILL else LASTING_MOVES)
        self.stack = ExitStack()

    def update(self, moves: int) -> None:
        """Begin or end the condition, if that is due after this number of moves."""
        __tracebackhide__ = True
        if moves == self._begin:
            self.stack.enter_context(self._condition(self._stage, self._draw))
        if moves == self._end:
            self.stack.close()


def _combine(draw: Random, faults: Sequence[Fault]) -> list[_Plan]:
    """Returns the journeys of a round. Most conditions join the journey of another fault, so that both overlap."""
    plans = [_Plan(fault) for fault in faults if fault in _JOURNEYS]
    for condition in [fault for fault in faults if fault not in _JOURNEYS and fault is not Fault.DRAIN]:
        fitting = [plan for plan in plans if plan.has_room_for(condition)]
        if fitting and draw.random() < 0.6:
            draw.choice(fitting).conditions.append(condition)
        else:
            plans.append(_Plan(conditions=[condition]))
    return draw.sample(plans, len(plans)) or [_Plan()]
