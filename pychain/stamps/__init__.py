"""Timestamping: file digests in transfer memos, and portable proofs that they are in a chain.

- `memo`: the encoding of a stamp on the chain
- `tree`: combines many files into one digest
- `branch`: merkle branches from a transaction to its block
- `headers`: validates a chain of headers
- `proof`: the proof file
- `check`: verifies a proof
- `fetch`: assembles proofs from a node. This is the only module with I/O.
"""

from typing import TYPE_CHECKING

from pychain import lazy_exports

if TYPE_CHECKING:
    from pychain.stamps.branch import branch_of as branch_of
    from pychain.stamps.check import check_offline as check_offline
    from pychain.stamps.errors import StampError as StampError
    from pychain.stamps.memo import Kind as Kind, Stamp as Stamp, encode_memo as encode_memo
    from pychain.stamps.proof import Proof as Proof, decode_proof as decode_proof, encode_proof as encode_proof
else:
    __getattr__, __dir__ = lazy_exports(__name__)
