"""A devnet's directory as any shell finds it: what runs there, how to stop it, how to clear it for another."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from pathlib import Path

import msgspec

from pychain.devnet.control import RELAY_LOG, find_relay
from pychain.devnet.errors import DevnetError
from pychain.devnet.processes import NodeProcess
from pychain.devnet.record import NodeRecord, Record, change_record, exclusive, read_record, the_record
from pychain.devnet.relay import CONTROL_SOCKET
from pychain.devnet.stores import remove_stores


def running_nodes(directory: Path) -> list[NodeProcess]:
    """The running nodes of the devnet in a directory."""
    record = read_record(directory)
    found = [
        NodeProcess(node.process, directory / node.directory, node.log_start)
        for node in (record.nodes if record else ())
        if node.process is not None
    ]
    return [process for process in found if process.is_running]


def is_up(directory: Path) -> bool:
    """Whether any process of a devnet runs: its nodes may all have been killed, and can still be restarted."""
    record = read_record(directory)
    return record is not None and (find_relay(directory, record.relay) is not None or bool(running_nodes(directory)))


async def take_down(directory: Path) -> int:
    """Stop the nodes of the devnet in a directory; returns how many there were. DevnetError if there is no devnet."""
    the_record(directory)
    async with exclusive(directory):
        return await _stop_all(directory)


async def make_room(directory: Path) -> None:
    """Stop nodes that a killed process has left in a directory; for holders of its turn. DevnetError if a devnet runs
    there."""
    record = read_record(directory)
    if record is None or not is_up(directory):
        return
    if record.owner is None or record.owner.is_running:
        raise DevnetError(f"a devnet runs in {directory}; `pychain devnet down --dir {directory}` stops it")
    await _stop_all(directory)


async def _stop_all(directory: Path) -> int:
    relay = find_relay(directory, the_record(directory).relay)
    nodes = running_nodes(directory)
    await asyncio.gather(*(process.stop() for process in nodes))
    if relay is not None:
        await relay.stop()
    change_record(directory, stopped)
    return len(nodes)


def stopped(record: Record) -> Record:
    """A record after its processes were stopped."""
    nodes = [NodeRecord(node.directory) for node in record.nodes]
    return msgspec.structs.replace(record, nodes=nodes, relay=None, links=[], owner=None, ending=False)


def clear(directory: Path) -> None:
    """Remove the files of a stopped devnet from a directory, and nothing else."""
    record = read_record(directory)
    if record is None:
        return
    for node in record.nodes:
        with suppress(OSError):
            remove_stores(directory / Path(node.directory).name)
    for name in (RELAY_LOG, CONTROL_SOCKET):
        (directory / name).unlink(missing_ok=True)
