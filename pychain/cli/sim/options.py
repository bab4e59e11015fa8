"""Options that several `pychain sim` commands share."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, TypeVar

import click

from pychain.cli.arguments import FilePath, check_plot_path
from pychain.cli.sim.completion import complete_names, complete_scenarios, complete_settings
from pychain.cli.sim.panels import SERIES_PANELS
from pychain.sim.chronicle import Figures

file_path = FilePath(dir_okay=False, path_type=Path)
scenario_argument = click.argument("scenario", shell_complete=complete_scenarios)
SHORTHANDS = {"nodes": "N", "retarget": "RULE", "fork_choice": "RULE", "participant": "NAME"}
"""Parameters that have an option of their own."""
Command = TypeVar("Command", bound=Callable[..., Any])


def shorthand_options(command: Command) -> Command:
    """Add an option for each parameter in SHORTHANDS."""
    for name, metavar in reversed(SHORTHANDS.items()):
        option = f"--{name.replace('_', '-')}"
        command = click.option(
            option, metavar=metavar, help=f"Short for --set {name}={metavar}.", shell_complete=complete_names
        )(command)
    return command


panels_option = click.option(
    "--panels", metavar="NAME,...", help=f"Panels to plot: names of metrics, or {', '.join(SERIES_PANELS)}."
)


def run_options(command: Command) -> Command:
    """Add the options that select one run of a scenario: --seed, --set and its shorthands."""
    for option in (
        shorthand_options,
        click.option(
            "--set",
            "settings",
            multiple=True,
            metavar="KEY=VALUE",
            help="Set a parameter; may be repeated.",
            shell_complete=complete_settings,
        ),
        click.option("--seed", type=int, help="Seed of all random choices (default: 0, or a schedule's own)."),
    ):
        command = option(command)
    return command


def check_plot(path: Path) -> None:
    """Raises UsageError if a plot cannot be written to `path`. Call it before the runs, which may take minutes."""
    try:
        import pychain.cli.sim.plot  # noqa: F401
        from pychain.cli.picture import formats
    except ImportError as error:
        raise click.UsageError(f"--plot needs matplotlib (pip install 'pychain-node[sim]'): {error}") from None
    check_plot_path("--plot", path, formats())


def select_panels(plot: Path | None, text: str | None, usual: Iterable[str], headline: Iterable[str] = ()) -> list[str]:
    """Returns the names of the panels to plot, or [] if no plot was requested.

    Raises UsageError if a name is unknown or the plot cannot be written.

    text: the value of --panels.
    usual: the default panels.
    headline: the scenario's main metrics, which are valid names too.
    """
    if plot is None:
        if text is not None:
            raise click.UsageError("--panels needs --plot FILE")
        return []
    check_plot(plot)
    known = list(dict.fromkeys([*SERIES_PANELS, *headline, *Figures.__struct_fields__]))
    chosen = list(usual) if text is None else text.split(",")
    for name in chosen:
        if name not in known:
            raise click.UsageError(f"--panels: there is no '{name}'; choose from {', '.join(known)}")
    return chosen
