"""Results as tables: a line for each run, or for each block of one run, as CSV or Parquet by the file's name.

Each line has what repeats its run: version and digest of the program, scenario, seed, parameters and users' files, and
the digest of its events.
"""

from __future__ import annotations

import csv
from collections.abc import Iterable, Mapping, Sequence
from io import BytesIO, StringIO
from pathlib import Path

import click
from msgspec.structs import asdict

from pychain.cli.arguments import check_directory
from pychain.sim.play import Report
from pychain.sim.series import Series
from pychain.sim.sweep.sources import own_code
from pychain.system.files import write_whole

Line = Mapping[str, object]
PARQUET = ".parquet"
ENDINGS = (".csv", PARQUET)
_FORMULA = ("=", "+", "-", "@", "\t", "\r")
"""How a formula begins for spreadsheets."""


def check_table(option: str, path: Path) -> None:
    """UsageError if no table could be written to a file; called before minutes of work."""
    check_directory(option, path)
    if path.suffix not in ENDINGS:
        raise click.UsageError(f"{option} {path}: the file name must end in {' or '.join(ENDINGS)}")
    if path.suffix == PARQUET:
        try:
            import pyarrow.parquet  # noqa: F401
        except ImportError as error:
            raise click.UsageError(
                f"{option} {path}: Parquet needs pyarrow (pip install 'pychain-node[sim]'): {error}"
            ) from None


def write_runs(path: Path, reports: Iterable[Report]) -> None:
    """Write a line for each run: what it was, whether it failed, and its figures."""
    _write(
        path,
        [
            {
                **_identity(report),
                "failed": len(report.failures),
                "virtual_s": report.virtual_s,
                "events": report.events,
                **({} if report.figures is None else asdict(report.figures)),
            }
            for report in reports
        ],
    )


def write_blocks(path: Path, report: Report, series: Series) -> None:
    """Write a line for each block that was found in a run."""
    _write(path, [{**asdict(block), **_identity(report)} for block in series.blocks] or [_identity(report)])


def _identity(report: Report) -> dict[str, object]:
    return {
        "scenario": report.scenario,
        "version": report.version,
        "sources": own_code().digest,
        "seed": report.seed,
        **report.parameters,
        "plugins": " ".join([f"{origin}#{origin.digest}" for origin in report.plugins]),
        "digest": report.digest,
    }


def _write(path: Path, lines: Sequence[Line]) -> None:
    columns = list(dict.fromkeys([name for line in lines for name in line]))
    content = (_parquet if path.suffix == PARQUET else _csv)(columns, lines)
    write_whole(path, content, private=False)


def _csv(columns: list[str], lines: Sequence[Line]) -> bytes:
    table = StringIO(newline="")
    writer = csv.DictWriter(table, columns)
    writer.writeheader()
    writer.writerows([{name: _as_text(value) for name, value in line.items()} for line in lines])
    return table.getvalue().encode()


def _as_text(value: object) -> object:
    """A text that spreadsheets would take for a formula, such as the name of a file, with the mark that prevents it."""
    return f"'{value}" if isinstance(value, str) and value.startswith(_FORMULA) else value


def _parquet(columns: list[str], lines: Sequence[Line]) -> bytes:
    import pyarrow
    from pyarrow import parquet

    table = pyarrow.table({name: [line.get(name) for line in lines] for name in columns})
    content = BytesIO()
    parquet.write_table(table, content)
    return content.getvalue()
