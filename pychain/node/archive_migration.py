"""Decides which mined transfers of a store of 0.18 or older count as the node's own (see `ledger.mempool.origins`).

Such a store does not say through which node its deep transfers came. They count as the node's own, because its next
monthly rent would otherwise be refused. But another node's recent order may still be repeated here. So the recent
transfers of an account are left to be examined, unless the node has an idempotency key of that account.
"""

from __future__ import annotations

from collections.abc import Container
from contextlib import suppress
from typing import Final

from pychain.chain.block import decode_block
from pychain.ledger.entry import Entry
from pychain.ledger.ledger import Ledger
from pychain.ledger.store import DamagedBlockError
from pychain.node.idempotency import owner_of

RECENT_S: Final = 72 * 3600
"""These versions kept a caller's key for so long, so no program has relied on repeating an older order."""


def adopt_earlier_transfers(ledger: Ledger, key_owners: Container[bytes]) -> None:
    """Count the chain's transfers as the node's own. `key_owners` has the `owner_of` each account with a stored key."""
    first_recent = _read_first_recent_sequences(ledger)
    for accounts in ledger.store.scan_accounts():
        for sender, account in accounts.items():
            end = account.sequence
            if owner_of(sender) not in key_owners:
                end = first_recent.get(sender, end)
            if end:
                ledger.transfers.local.origins.count_as_earlier(sender, end)


def _read_first_recent_sequences(ledger: Ledger) -> dict[bytes, int]:
    """Returns each account's lowest sequence in the recent blocks that are neither pruned nor damaged."""
    sequences: dict[bytes, int] = {}
    oldest_time = ledger.tip.header.time - RECENT_S
    entry: Entry | None = ledger.tip
    while entry is not None and entry.header.time >= oldest_time:
        with suppress(DamagedBlockError):
            if raw := ledger.store.body(entry.hash):
                block = decode_block(raw)
                for sender, _, sequence, _, _ in reversed(block.moves):
                    sequences[block.accounts[sender]] = sequence
        entry = entry.parent
    return sequences
