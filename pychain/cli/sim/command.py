"""The `pychain sim` group, and its commands `list`, `run`, `record` and `replay`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import click

from pychain.cli.arguments import FilePath, check_directory
from pychain.cli.context import Context, common_options, pass_context
from pychain.cli.netview import recorder_for, serve_view_afterwards, view_option, write_page
from pychain.cli.output import print_json, print_table
from pychain.cli.schedules import SUFFIX, report_option, run_file
from pychain.cli.sim.compare import compare
from pychain.cli.sim.options import (
    file_path,
    panels_option,
    run_options,
    scenario_argument,
    select_panels,
)
from pychain.cli.sim.panels import SERIES_PANELS
from pychain.cli.sim.progress import run_progress
from pychain.cli.sim.runs import print_report, speed_reporter, warn_of_unreached_traces
from pychain.cli.sim.serve import serve
from pychain.cli.sim.shrink import shrink
from pychain.cli.sim.swarm import swarm
from pychain.cli.sim.sweep import sweep
from pychain.cli.sim.tables import check_table, write_blocks
from pychain.sim.conditions import Conditions
from pychain.sim.play import Report, Run, play
from pychain.sim.record import MAX_RECORD_BYTES, Record, decode_record, describe_divergence, encode_record, record_of
from pychain.sim.registries import REGISTRIES
from pychain.sim.scenario import Parameter, Scenario, describe_parameters
from pychain.sim.scenarios import SCENARIOS
from pychain.sim.series import Series, SeriesRecorder
from pychain.sim.sweep.choice import Choice, choose, load_recorded_plugins
from pychain.sim.sweep.results import RunFailedError, as_json, format_value, parse_assignments, repeat_command
from pychain.sim.sweep.sources import Code, own_code
from pychain.sim.sweep.summary import summarise_sweep
from pychain.sim.world import World
from pychain.system.files import write_whole
from pychain.system.plugins import load_plugins
from pychain.system.reading import prefix_errors
from pychain.testing.netview.recording import Recording


@click.group("sim")
@common_options
def command() -> None:
    """Simulate networks of real nodes in virtual time.

    All nodes run in one process. The same seed gives the same run, event by event.

    \b
        pychain sim list
        pychain sim run race --seed 7
        pychain sim sweep latency --seeds 1..5 --set delay=50,200,800
    """


@command.command("list")
@common_options
@pass_context
def list_(context: Context) -> None:
    """List the scenarios with their parameters and defaults.

    \b
        pychain sim list
        pychain sim list --json
        pychain sim list --plugin ./mine.py
    """
    scenarios = SCENARIOS.all(load_plugins(context.plugins, *REGISTRIES)).values()
    if context.json:
        print_json(
            [
                {"name": scenario.name, "about": scenario.about, "parameters": scenario.described()}
                for scenario in scenarios
            ]
        )
        return
    under_conditions = []
    for index, scenario in enumerate(scenarios):
        click.echo(("\n" if index else "") + f"{scenario.name}: {scenario.about}")
        is_shared = issubclass(scenario.parameters, Conditions)
        shared = Conditions.names() if is_shared else []
        _print_parameters([each for each in scenario.described() if each.name not in shared])
        under_conditions += [scenario.name] if is_shared else []
    click.echo(f"\nconditions, which are parameters of {', '.join(under_conditions)}:")
    _print_parameters(describe_parameters(Conditions))


def _print_parameters(parameters: Sequence[Parameter]) -> None:
    rows = [[f"  {each.name}", format_value(each.default), each.description] for each in parameters]
    print_table(["  parameter", "default", ""], rows, right=["default"])


@command.command()
@scenario_argument
@run_options
@click.option("--trace", type=file_path, metavar="FILE", help="Record the run to FILE, for `replay`.")
@click.option("--table", type=file_path, metavar="FILE", help="Write one row per block to FILE (.csv or .parquet).")
@click.option("--plot", type=file_path, metavar="FILE", help="Plot the run to FILE (.png, .svg or .pdf).")
@panels_option
@report_option
@view_option
@common_options
@pass_context
def run(
    context: Context,
    /,
    scenario: str,
    seed: int | None,
    settings: tuple[str, ...],
    trace: Path | None,
    table: Path | None,
    plot: Path | None,
    panels: str | None,
    reports: Path | None,
    view: bool,
    **shorthands: str | None,
) -> None:
    """Run a scenario or a fault schedule.

    At the end, it checks that all nodes agree and that their balances are correct.

    \b
        pychain sim run race --seed 7
        pychain sim run hashrate --retarget lwma --set factor=10
        pychain sim run hashrate --retarget ./rule.py:Rule
        pychain sim run attack --participant ./attacker.py:Attacker
        pychain sim run ./mine.py:SCENARIO
        pychain sim run selfish --set alpha=0.4 --set gamma=1 --json
        pychain sim run partition --nodes 12 --trace partition.trace
        pychain sim run partition --view
        pychain sim run race --set blocks=300 --plot race.png --table race.parquet
        pychain sim run earthquake.toml --report quake

    `pychain sim list` shows the scenarios and their parameters. The exit code is 1 if a check fails.
    """
    given = parse_assignments(settings, shorthands)
    recording = Recording(Path(scenario).stem) if view else None
    if scenario.endswith(SUFFIX):
        if given or trace or table or plot:
            raise click.UsageError(
                "a fault schedule takes parameters only from its file, and has no trace, table or plot"
            )
        with serve_view_afterwards(context, recording):
            run_file(context, Path(scenario), "virtual", seed, reports, recording)
        return
    if reports is not None:
        raise click.UsageError("--report is for fault schedules; --json prints the report of a scenario")
    if trace is not None:
        check_directory("--trace", trace)
    if table is not None:
        check_table("--table", table)
    drawn = select_panels(plot, panels, SERIES_PANELS)
    choice, done, series = _run_scenario(context, scenario, seed, given, recording, bool(table or plot))
    if trace is not None:
        write_whole(trace, encode_record(record_of(done, own_code().digest)), private=False)
    if table is not None and series is not None:
        write_blocks(table, done.report, series)
    if plot is not None and series is not None:
        _draw(plot, choice, done.report, series, drawn)
    with serve_view_afterwards(context, recording):
        _report_outcome(context, choice.scenario, done.report)


def _draw(path: Path, choice: Choice, report: Report, series: Series, panels: Sequence[str]) -> None:
    """Plot a single run to `path`, by treating it as a sweep with one seed."""
    from pychain.cli.sim.plot import Drawing, draw

    result = summarise_sweep(choice, range(report.seed, report.seed + 1), [report])
    draw(path, Drawing(result, [report], [[series]]), panels)


def _run_scenario(
    context: Context,
    scenario: str,
    seed: int | None,
    given: Mapping[str, str],
    recording: Recording | None,
    detailed: bool = False,
) -> tuple[Choice, Run, Series | None]:
    """Run a scenario once. Returns the chosen scenario, the run, and its time series if `detailed` is set.

    given: the text of each parameter that the user set, by name.
    recording: receives the run's events for the network view, if it is not None.
    """
    choice = choose(scenario, {name: [value] for name, value in given.items()}, context.plugins)
    chosen = choice.scenario
    recorders: list[SeriesRecorder] = []

    def watch(world: World) -> None:
        recorder_for(recording)(world)
        if detailed:
            recorders.append(SeriesRecorder(world))

    with run_progress(chosen.name) as progress, speed_reporter() as ended:
        done = play(chosen, seed or 0, dict(choice.given), progress, choice.plugins, watch)
    ended(done.report.events, done.report.virtual_s)
    warn_of_unreached_traces(choice, [done.report])
    return choice, done, recorders[0].series() if recorders else None


def _report_outcome(context: Context, chosen: Scenario[Any], report: Report) -> None:
    """Print a run's report. Raises RunFailedError, with the command that reproduces the run, if a check failed."""
    if context.json:
        print_json(as_json(report, chosen))
    else:
        print_report(report)
    if report.failures:
        more = f" (and {len(report.failures) - 1} more)" if len(report.failures) > 1 else ""
        again = repeat_command(report, chosen)
        raise RunFailedError(f"seed {report.seed}: {report.failures[0]}{more}; again with: {again}")


@command.command()
@scenario_argument
@click.argument("file", type=file_path)
@run_options
@common_options
@pass_context
def record(
    context: Context,
    /,
    scenario: str,
    file: Path,
    seed: int | None,
    settings: tuple[str, ...],
    **shorthands: str | None,
) -> None:
    """Run a simulation and save its network view as HTML.

    SCENARIO may also be a fault schedule. FILE is self-contained, so it opens in any browser.

    \b
        pychain sim record partition partition.html --seed 3
        pychain sim record earthquake.toml earthquake.html
    """
    check_directory("FILE", file)
    given = parse_assignments(settings, shorthands)
    recording = Recording(Path(scenario).stem)
    if scenario.endswith(SUFFIX):
        if given:
            raise click.UsageError("a fault schedule takes parameters only from its file")
        run_file(context, Path(scenario), "virtual", seed, reports=None, recording=recording)
    else:
        choice, done, _ = _run_scenario(context, scenario, seed, given, recording)
        _report_outcome(context, choice.scenario, done.report)
    write_page(file, recording)


@command.command()
@click.argument("file", type=FilePath(exists=True, dir_okay=False, path_type=Path))
@view_option
@common_options
@pass_context
def replay(context: Context, file: Path, view: bool) -> None:
    """Repeat a recorded run, and check that it is identical.

    If it is not, the error says when the runs first diverged.

    \b
        pychain sim run churn --seed 3 --trace churn.trace
        pychain sim replay churn.trace
        pychain sim replay churn.trace --view

    The run's plugin files must be unchanged. If they have moved, give their new paths with --plugin.
    """
    with file.open("rb") as stream, prefix_errors(file):
        recorded_run = decode_record(stream.read(MAX_RECORD_BYTES + 1))
    head = recorded_run.head
    plugins = load_recorded_plugins(head.plugins, context.plugins)
    scenario = SCENARIOS.named(head.scenario, plugins)
    recording = Recording(head.scenario) if view else None
    with run_progress(head.scenario) as progress, speed_reporter() as ended:
        done = play(scenario, head.seed, head.parameters, progress, plugins, recorder_for(recording))
    ended(done.report.events, done.report.virtual_s)
    with serve_view_afterwards(context, recording):
        _check_replay(context, recorded_run, done)


def _check_replay(context: Context, before: Record, done: Run) -> None:
    """Print whether a replay matches its record. Raises RunFailedError if it diverged."""
    divergence = describe_divergence(before, record_of(done))
    if context.json:
        print_json({"identical": divergence is None, "difference": divergence, "digest": done.report.digest})
    elif divergence is None:
        click.echo("identical")
    if divergence is not None:
        recorder = Code(before.head.pychain, before.head.sources)
        raise RunFailedError(
            f"the run diverged {divergence}" + ("" if recorder == own_code() else f" (recorded by {recorder})")
        )


command.add_command(compare)
command.add_command(serve)
command.add_command(shrink)
command.add_command(swarm)
command.add_command(sweep)
