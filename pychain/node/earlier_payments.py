"""Begins the archive of a store, and migrates a store of 0.18 or older to it.

Such a store does not say through which node its deep transfers came. So if any transfer was ever submitted to the node,
all transfers in its chain count as its own. Otherwise its first monthly rent after the upgrade would be refused.
"""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress

from pychain.chain.block import transactions_at
from pychain.chain.transaction import Transfer
from pychain.ledger.ledger import Ledger
from pychain.ledger.store import DamagedBlockError
from pychain.node.idempotency import owner_of


def begin_archive(ledger: Ledger, key_owners: Collection[bytes], *, has_paid: bool) -> None:
    """Create the archive in the next commit. The local transfers must have been loaded.

    key_owners: the `owner_of` each sender of the stored idempotency keys.
    has_paid: whether a transfer has ever been submitted to the node.
    """
    origins = ledger.transfers.local.origins
    if has_paid:
        payers = {*key_owners, *map(owner_of, _list_local_senders(ledger))}
        for accounts in ledger.store.scan_accounts():
            for key, account in accounts.items():
                if account.sequence:
                    origins.count_as_earlier(key, account.sequence, has_paid=owner_of(key) in payers)
    origins.begin(ledger.store.tip() if has_paid else None)


def _list_local_senders(ledger: Ledger) -> set[bytes]:
    """Returns the senders of the local transfers that are unmined, dropped or in recent blocks."""
    local = ledger.transfers.local
    senders = {each.transfer.sender for each in local.unmined.values()}
    senders.update(each.transfer.sender for each in local.dropped.values())
    for block_hash, mined in local.mined.items():
        with suppress(DamagedBlockError):
            if raw := ledger.store.body(block_hash):
                transactions = transactions_at(raw, sorted(mined.positions))
                senders.update(each.sender for each in transactions if isinstance(each, Transfer))
    return senders
