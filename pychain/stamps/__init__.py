"""Timestamping: file digests in transfer memos, and portable proofs that they are in a chain.

- `memo`: the encoding of a stamp on the chain
- `tree`: combines many files into one digest
- `branch`: merkle branches from a transaction to its block
- `headers`: validates a chain of headers
- `proof`: the proof file
- `check`: verifies a proof
- `fetch`: assembles proofs from a node. This is the only module with I/O.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from pychain import lazy_exports

if TYPE_CHECKING:
    from pychain.stamps.branch import branch_of
    from pychain.stamps.check import check_offline
    from pychain.stamps.errors import StampError
    from pychain.stamps.memo import Kind, Stamp, encode_memo
    from pychain.stamps.proof import Proof, decode_proof, encode_proof
else:
    __getattr__, __dir__ = lazy_exports(
        __name__,
        {
            "pychain.stamps.branch": "branch_of",
            "pychain.stamps.check": "check_offline",
            "pychain.stamps.errors": "StampError",
            "pychain.stamps.memo": "Kind Stamp encode_memo",
            "pychain.stamps.proof": "Proof decode_proof encode_proof",
        },
    )

__all__ = [
    "Kind",
    "Proof",
    "Stamp",
    "StampError",
    "branch_of",
    "check_offline",
    "decode_proof",
    "encode_memo",
    "encode_proof",
]
