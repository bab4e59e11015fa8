"""`pychain sim shrink`: minimise a failing fault schedule."""

from __future__ import annotations

from pathlib import Path

import click
import msgspec

from pychain.cli.arguments import FilePath
from pychain.cli.context import Context, common_options, pass_context
from pychain.cli.output import print_result
from pychain.system.files import write_whole
from pychain.system.plugins import load_plugins


@click.command()
@click.argument("file", type=FilePath(exists=True, dir_okay=False, path_type=Path))
@click.option("--seed", type=int, help="The seed that fails (default: the file's).")
@common_options
@pass_context
def shrink(context: Context, file: Path, seed: int | None) -> None:
    """Minimise a failing fault schedule.

    Removes steps and nodes as long as the schedule still fails in virtual time.

    \b
        pychain sim shrink earthquake.toml --seed 7

    Writes earthquake-small.toml, and the test test_earthquake.py, which fails until the bug is fixed.
    """
    from pychain.sim.participants import PARTICIPANTS
    from pychain.testing.schedule import Schedule, as_toml, read_schedule  # only this command needs them
    from pychain.testing.session import run
    from pychain.testing.shrinking import Failing, as_test
    from pychain.testing.shrinking import shrink as shrink_schedule

    plugins = load_plugins(context.plugins, PARTICIPANTS)
    schedule = read_schedule(file, "virtual", plugins=plugins)
    if seed is not None:
        schedule = msgspec.structs.replace(schedule, seed=seed)
    failing = Failing(lambda candidate: run(candidate, plugins=plugins))

    def fails(candidate: Schedule) -> bool:
        if found := failing(candidate):
            click.echo(f"{len(candidate.at)} steps, {candidate.nodes} nodes: still fails", err=True)
        return found

    smallest = shrink_schedule(schedule, fails)
    small, test = file.with_name(f"{file.stem}-small.toml"), file.with_name(f"test_{file.stem.replace('-', '_')}.py")
    write_whole(small, as_toml(smallest).encode(), private=False)
    write_whole(test, as_test(smallest, failing.failures[0].partition("\n")[0]).encode(), private=False)
    result = {"steps": len(smallest.at), "nodes": smallest.nodes, "schedule": str(small), "test": str(test)}
    print_result(context, result, f"{len(smallest.at)} steps and {smallest.nodes} nodes are left: {small}, {test}")
