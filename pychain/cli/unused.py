"""Reports options that have no effect in combination with others, so that no command ignores one silently."""

from __future__ import annotations

import click
from click.core import ParameterSource

from pychain.cli.output import warn


def refuse_unused(reason: str, *names: str) -> None:
    """Raises UsageError if one of these parameters was given. Use it where the result would not be what was asked for.

    reason: completes "--option cannot be used ...".
    """
    if given := _given_options(names):
        raise click.UsageError(f"{' and '.join(given)} cannot be used {reason}")


def warn_unused(reason: str, *names: str) -> None:
    """Warns if one of these parameters was given. Use it where the result is right without them.

    reason: completes "--option has no effect ...".
    """
    for option in _given_options(names):
        warn(f"{option} has no effect {reason}")


def _given_options(names: tuple[str, ...]) -> list[str]:
    """Returns the option strings of those parameters in `names` that were given on the command line."""
    ctx = click.get_current_context()
    options = {parameter.name: parameter.opts[0] for parameter in ctx.command.params}
    return [options[name] for name in names if ctx.get_parameter_source(name) is ParameterSource.COMMANDLINE]
