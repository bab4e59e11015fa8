"""Shell completion for scenarios, their parameters, and the rules and participants that a parameter can name."""

from __future__ import annotations

from typing import Any

import click

from pychain.base.errors import ConfigError
from pychain.sim.scenario import Scenario
from pychain.sim.scenarios import SCENARIOS


def complete_scenarios(ctx: click.Context, parameter: click.Parameter, incomplete: str) -> list[str]:
    """Complete the names of scenarios."""
    return [name for name in SCENARIOS.names() if name.startswith(incomplete)]


def complete_settings(ctx: click.Context, parameter: click.Parameter, incomplete: str) -> list[str]:
    """Complete --set with `KEY=` for the scenario's parameters, and after the `=` with the names of its choices."""
    scenario = _scenario(ctx)
    if scenario is None:
        return []
    name, equals, value = incomplete.partition("=")
    if equals:
        return [f"{name}={each}" for each in _names(scenario, name) if each.startswith(value)]
    return [f"{each.name}=" for each in scenario.described() if each.name.startswith(name)]


def complete_names(ctx: click.Context, parameter: click.Parameter, incomplete: str) -> list[str]:
    """Complete a shorthand option such as --retarget with the names that its parameter accepts."""
    scenario = _scenario(ctx)
    known = [] if scenario is None or parameter.name is None else _names(scenario, parameter.name)
    return [name for name in known if name.startswith(incomplete)]


def _scenario(ctx: click.Context) -> Scenario[Any] | None:
    """Returns the built-in scenario that the command line names so far, or None."""
    typed = ctx.params.get("scenario") or "".join(ctx.args[:1])  # not parsed yet if an option still lacks its value
    try:
        return SCENARIOS.named(typed)
    except ConfigError:  # not typed yet, mistyped, or from a file
        return None


def _names(scenario: Scenario[Any], parameter: str) -> list[str]:
    """Returns the registered names that a scenario's parameter accepts, or [] if it does not take a name."""
    registry = scenario.registries().get(parameter)
    return [] if registry is None else registry.names()
