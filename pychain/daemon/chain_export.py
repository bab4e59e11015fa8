"""Writing the active chain of a data directory to a chain file, also while a node runs on the directory."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from pychain.base.errors import PychainError
from pychain.daemon.chain_file import write_chain
from pychain.daemon.settings import Settings
from pychain.daemon.store import LmdbStore
from pychain.node.config import NodeConfig
from pychain.node.node import Node
from pychain.node.queries import Queries
from pychain.system.entropy import SystemEntropy
from pychain.system.files import written

REPORT_EVERY = 500
"""Blocks between two reports of progress."""


class ExportFailedError(PychainError):
    """A block of the chain is not in the data directory."""


@dataclass(frozen=True, slots=True)
class Exported:
    """The height of the last block in a chain file, and the file's size."""

    height: int
    file_bytes: int


def export_chain(settings: Settings, path: Path, report: Callable[[int, int], None]) -> Exported:
    """Write all blocks from height 1 to the tip. `report` is called with (height, tip height).

    A file is there only once it is complete; a device or a pipe gets the blocks as they are read. Errors are OSError,
    StoreError and ExportFailedError.
    """
    store = LmdbStore(settings.datadir, settings.spec.genesis_hash, read_only=True)
    try:
        chain = Node(NodeConfig(settings.load_rulebook()), store, SystemEntropy()).queries
        height = chain.tip.height
        with written(path) as out:
            size = write_chain(out, settings.spec.genesis_hash, _blocks(store, chain, height, report))
    finally:
        store.close()
    return Exported(height, size)


def _blocks(store: LmdbStore, chain: Queries, tip: int, report: Callable[[int, int], None]) -> Iterator[bytes]:
    for height in range(1, tip + 1):
        entry = chain.at(height)
        assert entry is not None
        raw = store.body(entry.hash)
        if raw is None:
            raise ExportFailedError(f"block {height} is not stored here (pruned?)")
        yield raw
        if height % REPORT_EVERY == 0 or height == tip:
            report(height, tip)
            store.release_memory()  # which also lets the running node use again what it has freed since
