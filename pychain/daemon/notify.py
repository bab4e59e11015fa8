"""The operator's commands for new tips, and for transactions of the accounts that are watched: Bitcoin Core's
`blocknotify` and `walletnotify`."""

from __future__ import annotations

import asyncio
import logging
from asyncio.subprocess import Process
from collections import deque
from collections.abc import Collection
from functools import partial
from typing import NamedTuple

from pychain.api.backend import Backend
from pychain.chain.block import decode_block
from pychain.chain.hashes import hash_hex
from pychain.chain.transaction import Transaction, Transfer
from pychain.node.events import Event, NewTip, TransferAccepted
from pychain.system.shell import start_command, stop_command, wait_for_exit

NAME = "%s"
"""Stands in a command for the hash of the block, or the id of the transaction."""
MAX_RUNNING = 4
"""Commands that run at the same time."""
SLOW_S = 60.0
"""After a minute a command is reported, and the others no longer wait for it."""
MAX_SLOW = 64
"""Such commands; more would use up the machine's processes."""
MAX_WAITING = 400_000
"""More than the largest block of any chain spec has transactions; a hundred bytes each."""
MAX_ABSENCE_S = 14 * 86_400
"""A node whose last block is older begins from scratch, or was broken off when it did: it does not tell of the past."""
RETRY_S = 1.0
"""Pause where the system has no room for another process."""

_log = logging.getLogger(__name__)


class _Command(NamedTuple):
    """A shell command, and the name of the setting that it comes from."""

    setting: str
    line: str

    def __str__(self) -> str:
        return f"{self.setting}: the command `{self.line}`"


class Notifier:
    """Runs the commands. During a sync there are none for blocks, and for transactions only if the node was away."""

    def __init__(
        self,
        backend: Backend,
        block: str | None,
        transaction: str | None,
        watched: Collection[bytes],
        timeout_s: float,
    ) -> None:
        """block, transaction: shell commands, None for none; they are ended after `timeout_s`. watched: public keys."""
        self._backend = backend
        self._block = None if block is None else _Command("blocknotify", block)
        self._transaction = None if transaction is None else _Command("walletnotify", transaction)
        self._watched = frozenset(watched)
        self._timeout_s = timeout_s
        self._waiting: deque[tuple[_Command, bytes]] = deque()
        """Commands, and what each is run for."""
        self._running = 0
        self._slow = 0
        tip = backend.queries.tip
        self._was_here = tip.height > 0 and backend.clock.now().wall_s - tip.header.time < MAX_ABSENCE_S
        """Whether a sync brings what happened while the node was away, and not the whole past."""
        self._blocks: deque[bytes] = deque()
        """Blocks whose transactions are still to be told."""
        self._is_reading = False
        backend.listen(self._note)

    def close(self) -> None:
        """Say what will not be told any more. Commands that run go on without the node."""
        if self._waiting or self._blocks:
            _log.warning(
                "%d commands were not run, and %d blocks not searched for transactions of the watched accounts",
                len(self._waiting),
                len(self._blocks),
            )
        self._waiting.clear()
        self._blocks.clear()

    def _note(self, event: Event) -> None:
        is_syncing = self._backend.queries.sync().behind
        self._was_here = self._was_here or not is_syncing
        if isinstance(event, NewTip):
            if not is_syncing:
                self._start(self._block, event.header.hash)
            if self._transaction is not None and self._was_here:
                self._blocks.extend(event.connected)
                if not self._is_reading:
                    self._is_reading = True
                    self._backend.spawn(self._read())
        elif isinstance(event, TransferAccepted) and not self._watched.isdisjoint(_accounts(event.transfer)):
            self._start(self._transaction, event.transfer.txid)

    async def _read(self) -> None:
        """Tell of the transactions in new blocks."""
        while self._blocks:
            block_hash = self._blocks.popleft()
            try:
                raw = await self._backend.body(block_hash)
            except OSError as error:
                _log.warning("walletnotify is not run for the transactions of a block that cannot be read: %s", error)
                continue
            for txid in [] if raw is None else await self._backend.aside(partial(self._found, raw)):
                self._start(self._transaction, txid)
        self._is_reading = False

    def _found(self, raw: bytes) -> list[bytes]:
        """The ids of a block's transactions that concern watched accounts."""
        transactions = decode_block(raw).transactions
        return [each.txid for each in transactions if not self._watched.isdisjoint(_accounts(each))]

    def _start(self, command: _Command | None, name: bytes) -> None:
        if command is None:
            return
        if len(self._waiting) >= MAX_WAITING:
            _log.warning("%d commands are waiting: %s is not run for %s", MAX_WAITING, command.setting, hash_hex(name))
            return
        self._waiting.append((command, name))
        self._go_on()

    def _go_on(self) -> None:
        while self._waiting and self._running < MAX_RUNNING:
            command, name = self._waiting.popleft()
            self._running += 1
            self._backend.spawn(self._run(_Command(command.setting, command.line.replace(NAME, hash_hex(name)))))

    async def _run(self, command: _Command) -> None:
        """Run one command. The next one begins when it has ended, or has run for a minute."""
        process = await _begun(command)
        code = await wait_for_exit(process, min(SLOW_S, self._timeout_s))
        is_slow = code is None and self._timeout_s > SLOW_S and self._slow < MAX_SLOW
        if is_slow:
            _log.warning("%s is still running after %g s", command, SLOW_S)
            self._slow += 1
            self._leave()
        if code is None:
            code = await wait_for_exit(process, max(0, self._timeout_s - SLOW_S))
        if code is None:
            _log.warning("%s is ended after %g s (notify_timeout_s)", command, self._timeout_s)
            await stop_command(process)
        elif code:
            _log.warning("%s ended with %d", command, code)
        if is_slow:
            self._slow -= 1
        else:
            self._leave()

    def _leave(self) -> None:
        self._running -= 1
        self._go_on()


async def _begun(command: _Command) -> Process:
    """Start a command, as soon as the system has room for another process."""
    while True:
        try:
            return await start_command(command.line)
        except OSError as error:
            _log.warning("%s cannot be started yet: %s", command, error.strerror)
            await asyncio.sleep(RETRY_S)


def _accounts(transaction: Transaction) -> tuple[bytes, ...]:
    if isinstance(transaction, Transfer):
        return transaction.sender, transaction.recipient
    return (transaction.recipient,)
