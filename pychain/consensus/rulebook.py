"""The rulebook: a chain spec together with the rules that it names, looked up once when a node is made."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from pychain.base.errors import ConfigError
from pychain.base.registry import ANY_PARAMETERS, Plugin
from pychain.chain.header import Header
from pychain.chain.spec import ChainSpec
from pychain.chain.upgrades import NewRetarget
from pychain.consensus.branch import Branch, times_of_last
from pychain.consensus.fork_choice import FORK_CHOICE_RULES
from pychain.consensus.retarget import RETARGET_RULES, RetargetRule
from pychain.consensus.subsidy import MAX_SUPPLY, total_supply

MAX_PERIODS = 64
"""There is one for each upgrade, and for each branch that parts before it with other bits."""


class _Later(NamedTuple):
    """A retarget rule that takes over at a height."""

    height: int
    new: NewRetarget
    rule: RetargetRule


class _Period(NamedTuple):
    """The part of a chain in which one retarget rule holds. It begins at block `start`, which the rule takes for
    genesis: without the blocks before, no rule can jump."""

    rule: RetargetRule
    spec: ChainSpec
    start: int

    def part_of(self, branch: Branch) -> Branch:
        return _Since(branch, self.start) if self.start else branch


class _Since:
    """A branch without its first blocks."""

    def __init__(self, branch: Branch, start: int) -> None:
        self._branch = branch
        self._start = start
        self.height = branch.height - start

    def header(self, height: int) -> Header:
        return self._branch.header(height + self._start)

    @property
    def last_times(self) -> Sequence[int]:
        return times_of_last(self)


class Rulebook:
    """The spec and its retarget and fork-choice rules."""

    def __init__(self, spec: ChainSpec, plugins: Iterable[Plugin] = ()) -> None:
        """`plugins`: rules that are neither built in nor installed. ConfigError if a rule is unknown, does not fit the
        spec or does not take a given parameter, or if the supply is too large."""
        self.spec = spec
        given = tuple(plugins)
        try:
            retarget = _retarget_rule(spec, given)
            fork_choice = FORK_CHOICE_RULES.named(spec.fork_choice, given)
            _check_parameters("fork_choice", spec.fork_choice, fork_choice.parameters, spec.fork_choice_params)
            fork_choice.check(spec)
            self._later = tuple(
                _Later(each.height, each.retarget, _retarget_rule(spec.under(each.retarget, spec.genesis_bits), given))
                for each in spec.upgrades.retargets
                if each.retarget is not None
            )
        except ConfigError as error:
            where = f"chain spec '{spec.name}': "
            raise ConfigError(where + str(error).removeprefix(where)) from None
        self._retarget = _Period(retarget, spec, 0)
        self._periods: dict[tuple[int, int], _Period] = {}
        """The last ones that began at an upgrade, by its height and the bits before it."""
        self._weight = fork_choice.weight
        if total_supply(spec) > MAX_SUPPLY:
            raise ConfigError(f"chain spec '{spec.name}': allocations and subsidies add up to over 2^63 - 1")

    def next_bits(self, branch: Branch) -> int:
        """The bits that a header on top of `branch` must have."""
        period = self._period_on(branch)
        return period.rule.next_bits(period.spec, period.part_of(branch))

    def least_time(self, branch: Branch) -> int:
        """The earliest time that the retarget rule allows for a header on top of `branch`; 0 for any."""
        period = self._period_on(branch)
        return period.rule.least_time(period.spec, period.part_of(branch))

    def _period_on(self, branch: Branch) -> _Period:
        """The rule that demands the bits of a header on top of `branch`, and its part of the chain."""
        for later in self._later:
            if later.height <= branch.height + 1:
                bits = branch.header(later.height - 1).bits
                period = self._periods.get((later.height, bits))
                if period is None:
                    if len(self._periods) >= MAX_PERIODS:
                        self._periods.clear()
                    period = _Period(later.rule, self.spec.under(later.new, bits), later.height - 1)
                    self._periods[later.height, bits] = period
                return period
        return self._retarget

    def weight(self, chain_work: int, height: int) -> int:
        """The weight that fork choice compares."""
        return self._weight(self.spec, chain_work, height)


def _retarget_rule(spec: ChainSpec, plugins: Sequence[Plugin]) -> RetargetRule:
    """The rule that a spec names, which fits it."""
    rule = RETARGET_RULES.named(spec.retarget, plugins)
    _check_parameters("retarget", spec.retarget, rule.parameters, spec.retarget_params)
    rule.check(spec)
    return rule


def _check_parameters(kind: str, rule: str, known: Mapping[str, int], given: Mapping[str, int]) -> None:
    """ConfigError if a rule does not take a given parameter, or the value is below its least."""
    if known is ANY_PARAMETERS:
        return
    for name, value in given.items():
        if name not in known:
            raise ConfigError(f"{kind} rule '{rule}' takes no parameter '{name}'")
        if value < known[name]:
            raise ConfigError(f"{kind} parameter {name} must be at least {known[name]}")
