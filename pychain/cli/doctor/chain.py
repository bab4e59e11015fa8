"""Checks of the stored chain of a stopped node: every row of `state/`, and the blocks that the rows refer to."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from pychain.base.errors import ConfigError
from pychain.cli.doctor.finding import Finding, failed_finding, ok_finding
from pychain.cli.output import progress
from pychain.daemon.datadir import is_in_use
from pychain.ledger.store import MEND_ADVICE, NO_BLOCK_FILES_ADVICE, REINDEX_ADVICE
from pychain.system.layout import BLOCKS_DIRECTORY, STATE_DIRECTORY


def check_chain(directory: Path) -> Iterator[Finding]:
    """Check the store in a data directory, if it has one. No file is changed."""
    # These are imported late, because LMDB is slow to load.
    from pychain.daemon.store.block_files import BlockFiles
    from pychain.daemon.store.inspection import check_store

    try:
        with progress("checking", "rows") as bar:
            report = check_store(directory / STATE_DIRECTORY, directory / BLOCKS_DIRECTORY, locks=False, report=bar)
    except ConfigError as error:
        yield failed_finding("state", str(error), "use the version of pychain that has written it")
        return
    except OSError as error:
        yield failed_finding("state", f"it cannot be checked: {error}", "correct that, and run this command again")
        return
    # Without LMDB's lock, the writes of a node look like damage.
    if (report.damage or report.damaged_blocks) and is_in_use(directory):
        yield failed_finding("state", "a node has started during the check", "run this command again")
        return
    if report.damage:
        fault = report.damage[0].removesuffix(f". {REINDEX_ADVICE}")
        yield failed_finding("state", fault, "`pychain chain reindex` rebuilds it from the blocks")
    elif report.height is not None:
        yield ok_finding("state", f"no damage found, at height {report.height:,}")
    if report.damaged_blocks and not BlockFiles(directory / BLOCKS_DIRECTORY).exist():
        yield failed_finding("blocks", f"{directory / BLOCKS_DIRECTORY} has no block files", NO_BLOCK_FILES_ADVICE)
    elif report.damaged_blocks:
        others = ", and so are other blocks" if report.damaged_blocks[1:] else ""
        advice = (
            "`pychain chain import FILE` mends it from an export, and `pychain chain verify --blocks 0` makes a "
            "running node fetch it from a peer"
        )
        yield failed_finding("blocks", report.damaged_blocks[0].removesuffix(f". {MEND_ADVICE}") + others, advice)
