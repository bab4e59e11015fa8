"""Operations on a devnet's directory that work from any shell: find its processes, stop them, and remove its files."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from pathlib import Path

import msgspec

from pychain.base.text import shell_path
from pychain.devnet.control import RELAY_LOG, find_relay
from pychain.devnet.errors import DevnetError
from pychain.devnet.processes import NodeProcess
from pychain.devnet.record import NodeRecord, Record, change_record, exclusive, read_record, require_record
from pychain.devnet.relay import CONTROL_SOCKET
from pychain.devnet.stores import remove_stores


def running_nodes(directory: Path) -> list[NodeProcess]:
    """Returns the processes of the running nodes of the devnet in `directory`."""
    record = read_record(directory)
    found = [
        NodeProcess(node.process, directory / node.directory, node.log_start)
        for node in (record.nodes if record else ())
        if node.process is not None
    ]
    return [process for process in found if process.is_running]


def is_up(directory: Path) -> bool:
    """Returns True if the relay or any node is running.

    A devnet whose nodes were all killed is still up, because they can be restarted.
    """
    record = read_record(directory)
    return record is not None and (find_relay(directory, record.relay) is not None or bool(running_nodes(directory)))


async def stop_devnet(directory: Path) -> int:
    """Stop the devnet in `directory` and return how many nodes were running.

    Raises DevnetError if there is no devnet.
    """
    require_record(directory)
    async with exclusive(directory):
        return await _stop_all(directory)


async def stop_leftovers(directory: Path) -> None:
    """Stop the processes that a killed owner has left in `directory`. The caller must hold the `exclusive` lock.

    Raises DevnetError if a devnet is running there that is detached or whose owner is alive.
    """
    record = read_record(directory)
    if record is None or not is_up(directory):
        return
    if record.owner is None or record.owner.is_running:
        raise DevnetError(
            f"a devnet runs in {directory}; `pychain devnet down --dir {shell_path(str(directory))}` stops it"
        )
    await _stop_all(directory)


async def _stop_all(directory: Path) -> int:
    """Stop the nodes and then the relay, and update the record. Returns how many nodes were running."""
    relay = find_relay(directory, require_record(directory).relay)
    nodes = running_nodes(directory)
    await asyncio.gather(*(process.stop() for process in nodes))
    if relay is not None:
        await relay.stop()
    change_record(directory, as_stopped)
    return len(nodes)


def as_stopped(record: Record) -> Record:
    """Returns `record` as it is after a shutdown, without processes, links or owner."""
    nodes = [NodeRecord(node.directory) for node in record.nodes]
    return msgspec.structs.replace(record, nodes=nodes, relay=None, links=[], owner=None, ending=False)


def clear(directory: Path) -> None:
    """Remove the data directories and relay files of the stopped devnet in `directory`. Other files are kept."""
    record = read_record(directory)
    if record is None:
        return
    for node in record.nodes:
        with suppress(OSError):
            remove_stores(directory / Path(node.directory).name)
    for name in (RELAY_LOG, CONTROL_SOCKET):
        (directory / name).unlink(missing_ok=True)
