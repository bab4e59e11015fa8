"""Runs the operator's `blocknotify` and `walletnotify` shell commands, as Bitcoin Core does."""

from __future__ import annotations

import asyncio
import os
import signal
from collections import deque
from collections.abc import Callable, Collection
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from pychain.api.backend import Backend
from pychain.base.log import get_logger
from pychain.chain.block import decode_block
from pychain.chain.hashes import hash_hex
from pychain.chain.transaction import Transaction, Transfer
from pychain.node.events import Event, NewTip, TransferAccepted
from pychain.system.shell import Process, start_command, stop_command, wait_for_exit
from pychain.system.sleeping import sleep

PLACEHOLDER = "%s"
"""The placeholder in a command for the block hash or txid."""
MAX_RUNNING = 4
"""The most commands that run at a time, not counting slow ones."""
SLOW_S = 60.0
"""Seconds after which a command counts as slow. It is then logged, and no longer blocks the queue."""
MAX_SLOW = 64
"""The most slow commands that may run outside the `MAX_RUNNING` limit, so that they cannot exhaust the processes."""
MAX_WAITING = 400_000
"""The most queued commands, at about 100 bytes each. No chain spec allows that many transactions in a block."""
RETRY_S = 1.0
"""Seconds to wait before retrying a command that could not be started."""
GRACE_S = 2.0
"""Seconds that `end_commands` gives a command to finish by itself."""

_log = get_logger(__name__)


class _Command(NamedTuple):
    """A shell command, and the name of the setting that it comes from."""

    setting: str
    line: str

    def __str__(self) -> str:
        return f"{self.setting}: the command `{self.line}`"


class Notifier:
    """Runs the notification commands for new tips and for transactions of watched accounts.

    `blocknotify` does not run while the node is syncing. `walletnotify` runs for every block that joins the chain.
    """

    def __init__(
        self,
        backend: Backend,
        block: str | None,
        transaction: str | None,
        watched: Collection[bytes],
        timeout_s: float,
        keep_unread: Callable[[int], None] = lambda count: None,
    ) -> None:
        """Start listening to the node's events.

        block, transaction: the shell commands, or None to disable one.
        watched: the public keys of the watched accounts.
        timeout_s: seconds after which a command is killed.
        keep_unread: is called with the number of blocks that must not be pruned, because they are not scanned yet.
        """
        self._backend = backend
        self._block = None if block is None else _Command("blocknotify", block)
        self._transaction = None if transaction is None else _Command("walletnotify", transaction)
        self._watched = frozenset(watched)
        self._timeout_s = timeout_s
        self._waiting: deque[tuple[_Command, bytes]] = deque()
        """The queued commands, each with its block hash or txid."""
        self._running = 0
        self._slow = 0
        self._processes: dict[Process, _Command] = {}
        self._is_closed = False
        self._keep_unread = keep_unread
        self._blocks: deque[bytes] = deque()
        """The hashes of blocks that have not been scanned for watched transactions yet."""
        self._is_reading = False
        backend.listen(self._on_event)

    def close(self) -> None:
        """Drop the queued notifications, and log how many there were. Running commands are not stopped."""
        if self._waiting or self._blocks:
            _log.warning(
                "stopping: %d commands were not run, and %d blocks were not scanned for watched accounts",
                len(self._waiting),
                len(self._blocks),
            )
        self._is_closed = True
        self._waiting.clear()
        self._blocks.clear()

    async def end_commands(self) -> None:
        """Wait for the running commands, and stop those that take longer than `GRACE_S`. Call `close` first."""
        await asyncio.gather(*[_end_process(process, command) for process, command in self._processes.items()])

    def kill_commands(self) -> None:
        """Kill the commands that `end_commands` could not wait for, because the event loop has ended."""
        for process in self._processes:
            if process.poll() is None:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)
                process.wait()

    def _on_event(self, event: Event) -> None:
        """Queue the commands that a new tip or an accepted transfer calls for."""
        if isinstance(event, NewTip):
            if not self._backend.queries.sync().behind:
                self._enqueue(self._block, event.header.hash)
            if self._transaction is not None:
                self._blocks.extend(event.connected)
                self._keep_unread(len(self._blocks))
                # A single task scans the blocks, so that their commands are queued in chain order.
                if not self._is_reading:
                    self._is_reading = True
                    self._backend.spawn(self._scan_blocks())
        elif isinstance(event, TransferAccepted) and not self._watched.isdisjoint(_involved_accounts(event.transfer)):
            self._enqueue(self._transaction, event.transfer.txid)

    async def _scan_blocks(self) -> None:
        """Scan the queued blocks, and queue `walletnotify` for each transaction of a watched account."""
        while self._blocks:
            block_hash = self._blocks.popleft()
            self._keep_unread(len(self._blocks))  # the pruner's own margin covers the block that is being read
            try:
                raw = await self._backend.body(block_hash)
            except OSError as error:
                _log.warning("walletnotify is not run for the transactions of a block that cannot be read: %s", error)
                continue
            for txid in [] if raw is None else await self._backend.run_in_thread(partial(self._watched_txids, raw)):
                self._enqueue(self._transaction, txid)
        self._is_reading = False

    def _watched_txids(self, raw: bytes) -> list[bytes]:
        """Returns the txids in a raw block that involve a watched account."""
        transactions = decode_block(raw).transactions
        return [each.txid for each in transactions if not self._watched.isdisjoint(_involved_accounts(each))]

    def _enqueue(self, command: _Command | None, name: bytes) -> None:
        """Queue a command for a block hash or txid.

        Does nothing if the command is None, and warns if the queue is full.
        """
        if command is None:
            return
        if len(self._waiting) >= MAX_WAITING:
            _log.warning("%d commands are waiting: %s is not run for %s", MAX_WAITING, command.setting, hash_hex(name))
            return
        self._waiting.append((command, name))
        self._start_queued()

    def _start_queued(self) -> None:
        """Start queued commands until `MAX_RUNNING` are running."""
        while self._waiting and self._running < MAX_RUNNING:
            command, name = self._waiting.popleft()
            self._running += 1
            self._backend.spawn(self._run(_Command(command.setting, command.line.replace(PLACEHOLDER, hash_hex(name)))))

    async def _run(self, command: _Command) -> None:
        """Run one command, and kill it at the timeout.

        The command occupies one of the `MAX_RUNNING` slots until it exits. After `SLOW_S` it gives up its slot and runs
        on, so that it cannot block the queue, unless `MAX_SLOW` commands have already done so.
        """
        process = await self._start_process(command)
        if process is None:
            return
        self._processes[process] = command
        # `wait_for_exit` returns None if the process is still running.
        code = await wait_for_exit(process, min(SLOW_S, self._timeout_s))
        is_slow = code is None and self._timeout_s > SLOW_S and self._slow < MAX_SLOW
        if is_slow:
            _log.warning("%s is still running after %g s", command, SLOW_S)
            self._slow += 1
            self._release_slot()
        if code is None:
            code = await wait_for_exit(process, max(0, self._timeout_s - SLOW_S))
        if code is None:
            _log.warning("%s timed out after %g s (notify_timeout_s) and is being stopped", command, self._timeout_s)
            await stop_command(process)
        elif code:
            _log.warning("%s failed with exit code %d", command, code)
        del self._processes[process]
        if is_slow:
            self._slow -= 1
        else:
            self._release_slot()

    def _release_slot(self) -> None:
        """Free a command's slot, and start the next queued command."""
        self._running -= 1
        self._start_queued()

    async def _start_process(self, command: _Command) -> Process | None:
        """Start a shell command, retrying until the system can create the process. Returns None after `close`."""
        while not self._is_closed:
            try:
                return start_command(command.line)
            except OSError as error:
                _log.warning("%s cannot be started yet: %s", command, error.strerror)
                await sleep(RETRY_S)
        _log.warning("stopping: %s was not run", command)
        return None


async def _end_process(process: Process, command: _Command) -> None:
    if await wait_for_exit(process, GRACE_S) is None:
        _log.warning("%s is being stopped with the node", command)
        await stop_command(process)


def _involved_accounts(transaction: Transaction) -> tuple[bytes, ...]:
    """Returns the public keys that a transaction involves: the sender, if it has one, and the recipient."""
    if isinstance(transaction, Transfer):
        return transaction.sender, transaction.recipient
    return (transaction.recipient,)
