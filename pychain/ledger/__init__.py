"""The ledger of a node: its chain and its mempool. The ledger knows nothing about peers.

Nothing here does I/O, waits or reads a clock. A transfer's `sequence` is its sender's nonce: 0 for an account's first
transfer, 1 for the second, and so on. Start reading at `pychain.ledger.ledger`.
"""

from typing import TYPE_CHECKING

from pychain.base.lazy_exports import lazy_exports

if TYPE_CHECKING:
    from pychain.ledger.entry import Entry as Entry
    from pychain.ledger.ledger import Ledger as Ledger
else:
    __getattr__, __dir__ = lazy_exports(__name__)
