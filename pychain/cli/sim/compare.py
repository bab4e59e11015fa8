"""`pychain sim compare`: run one fault schedule on real processes and in virtual time, and compare the results."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import click

from pychain.cli.arguments import FilePath
from pychain.cli.context import Context, common_options, pass_context
from pychain.cli.output import print_json, print_table, progress
from pychain.cli.schedules import ScheduleFailedError
from pychain.sim.sweep.sweeps import parse_seeds

if TYPE_CHECKING:
    from pychain.testing.report import Report
    from pychain.testing.runtime import World


@click.command()
@click.argument("file", type=FilePath(exists=True, dir_okay=False, path_type=Path))
@click.option("--seeds", default="1..3", show_default=True, metavar="LIST", help="Seeds, such as 1..5 or 3,8.")
@common_options
@pass_context
def compare(context: Context, file: Path, seeds: str) -> None:
    """Compare a schedule's real and simulated results.

    Runs a fault schedule on real processes and in virtual time. A metric differs if the two runtimes are further apart
    than the seeds are from each other.

    \b
        pychain sim compare earthquake.toml --seeds 1..5

    The real runs are sequential, and each takes as long as the schedule. The exit code is 1 if a metric differs.
    """
    from pychain.sim.participants import PARTICIPANTS
    from pychain.system.plugins import load_plugins
    from pychain.testing.report import compare as compare_reports  # imported late, since it loads both runtimes
    from pychain.testing.schedule import read_schedule
    from pychain.testing.session import run

    plugins = load_plugins(context.plugins, PARTICIPANTS)
    schedule, chosen = read_schedule(file, "real", "virtual", plugins=plugins), parse_seeds(seeds)

    def reports(world: World) -> list[Report]:
        found = []
        for seed in chosen:
            with progress(f"{world}, seed {seed}", "s") as bar:
                found.append(run(schedule, world=world, seed=seed, plugins=plugins, progress=bar))
        return found

    differences = compare_reports(reports("real"), reports("virtual"))
    if context.json:
        print_json(differences)
    else:
        rows = [
            (
                each.figure,
                f"{each.real.low:g} to {each.real.high:g}",
                f"{each.virtual.low:g} to {each.virtual.high:g}",
                "differs" if each.differs else "",
            )
            for each in differences
        ]
        print_table(["metric", "real", "virtual", ""], rows)
    wrong = [each.figure for each in differences if each.differs]
    if wrong:
        raise ScheduleFailedError(f"the runtimes differ in {', '.join(wrong)}")
