"""Decides which mined transfers of a store of 0.18 or older count as the node's own (see `ledger.mempool.origins`).

Such a store knows its own transfers only in the last blocks, and by the idempotency keys that it still has.

- Old transfers count as the node's own, because its next monthly rent would otherwise be refused.
- A recent transfer counts as its own only if the store shows that, because a program may still repeat another node's
  recent order here.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from pychain.chain.block import Block, decode_block
from pychain.ledger.entry import Entry
from pychain.ledger.ledger import Ledger
from pychain.ledger.store import DamagedBlockError
from pychain.node.idempotency import IdempotencyKeys

RECENT_S: Final = 70 * 3600
"""A block is recent if it is at most this much older than the tip.

Those versions kept a caller's key for 72 hours from the submission. The difference allows for the time until a transfer
is mined, so that the node's own recent orders still have their keys.
"""


def adopt_earlier_transfers(ledger: Ledger, keys: IdempotencyKeys) -> None:
    """Adopt each account's transfers up to the first recent one that may have come through another node.

    The later ones are examined at the account's first keyed payment, like those of any account.
    """
    local = ledger.transfers.local
    first_unknown: dict[bytes, int] = {}
    for block in _read_recent_blocks(ledger):
        tracked, txids = local.positions_in(block.hash), block.txid_list()
        keyed: list[int] = []
        for position, (sender_index, _, sequence, _, _) in enumerate(block.moves, 1):  # 0 is the mining reward
            sender = block.accounts[sender_index]
            if position in tracked:
                continue
            if keys.has_key(sender, sequence, txids[position]):
                keyed.append(position)
            else:
                first_unknown[sender] = min(sequence, first_unknown.get(sender, sequence))
        if keyed:
            local.origins.keep_positions(block.hash, keyed)

    for accounts in ledger.store.scan_accounts():
        for sender, account in accounts.items():
            if end := first_unknown.get(sender, account.sequence):
                local.origins.count_as_earlier(sender, end)


def _read_recent_blocks(ledger: Ledger) -> Iterator[Block]:
    """Yields the recent blocks that are neither pruned nor damaged, the newest first."""
    oldest_time = ledger.tip.header.time - RECENT_S
    entry: Entry | None = ledger.tip
    while entry is not None and entry.header.time >= oldest_time:
        try:
            raw = ledger.store.body(entry.hash)
        except DamagedBlockError:
            raw = None
        if raw:
            yield decode_block(raw)
        entry = entry.parent
