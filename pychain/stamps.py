"""Timestamping: file digests in transfer memos, and portable proofs that they are in a chain."""

from typing import TYPE_CHECKING

from pychain.base.lazy_exports import lazy_exports

if TYPE_CHECKING:
    from pychain.extras.stamps.branch import branch_of as branch_of
    from pychain.extras.stamps.check import check_offline as check_offline
    from pychain.extras.stamps.errors import StampError as StampError
    from pychain.extras.stamps.memo import Kind as Kind
    from pychain.extras.stamps.memo import Stamp as Stamp
    from pychain.extras.stamps.memo import encode_memo as encode_memo
    from pychain.extras.stamps.proof import Proof as Proof
    from pychain.extras.stamps.proof import decode_proof as decode_proof
    from pychain.extras.stamps.proof import encode_proof as encode_proof
else:
    __getattr__, __dir__ = lazy_exports(__name__)
