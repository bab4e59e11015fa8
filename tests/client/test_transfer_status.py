"""What the status of a transfer says about its payment."""

import pytest

from pychain.client.confirmations import TransferStatus


@pytest.mark.parametrize(
    ("status", "is_lost"),
    [
        (TransferStatus("pending"), False),
        (TransferStatus("unknown"), False),
        (TransferStatus("dropped", reason="expired"), True),
        (TransferStatus("dropped", conflict_txid="ab" * 32, conflict_kind="other-payment"), True),
        (TransferStatus("dropped", conflict_txid="ab" * 32, conflict_kind="same-payment"), False),
        (TransferStatus("dropped", conflict_txid="ab" * 32, conflict_kind="fee-from-amount"), False),
        (TransferStatus("dropped", conflict_confirmations=300), False),  # the conflict's block is pruned
    ],
)
def test_dropped_transfer_is_lost_unless_a_fee_bump_may_have_its_sequence(
    status: TransferStatus, is_lost: bool
) -> None:
    assert status.is_lost == is_lost
