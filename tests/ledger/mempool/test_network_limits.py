"""The mempool limits that follow from a chain spec, and their effect on the mempool."""

from __future__ import annotations

from dataclasses import replace

import pytest

from pychain.chain.spec import packaged_spec
from pychain.ledger.mempool import Mempool, MempoolLimits, Policy, network_limits
from tests.ledger.mempool.pool_model import FakeChain, key, transfer
from tests.ledger.mempool.pool_steps import admit, rejection_reason


@pytest.mark.parametrize(
    ("network", "spec_limits", "node_options", "expected"),
    # spec_limits: (max_pending_per_account, free_transfers), where None means that the chain spec does not set it.
    # expected: (max_pending_per_account, free_transfers, relay_fee).
    [
        ("main", (None, None), {}, (64, False, 1_000)),
        ("main", (500, True), {}, (500, False, 1_000)),
        ("main", (None, None), {"runs_apps": True, "is_closed": True}, (64, False, 1_000)),
        ("main", (None, True), {"is_closed": True}, (64, True, 0)),
        ("dev", (None, None), {}, (64, False, 0)),
        ("dev", (None, True), {}, (64, True, 0)),
        ("dev", (None, None), {"runs_apps": True}, (10_000, True, 0)),
        ("dev", (64, False), {"runs_apps": True}, (64, False, 0)),
    ],
)
def test_network_limits_follow_the_chain_spec(
    network: str,
    spec_limits: tuple[int | None, bool | None],
    node_options: dict[str, bool],
    expected: tuple[int, bool, int],
) -> None:
    spec = replace(packaged_spec(network), max_pending_per_account=spec_limits[0], free_transfers=spec_limits[1])
    limits = network_limits(spec, **node_options)
    assert (limits.max_pending_per_account, limits.free_transfers, limits.relay_fee) == expected


def test_empty_account_can_send_only_free_transfers() -> None:
    free = transfer(key(1), sequence=0, fee=0, amount=0)
    assert rejection_reason(Mempool(MempoolLimits(relay_fee=0), FakeChain({})), free) is Policy.UNFUNDED
    pool = Mempool(MempoolLimits(relay_fee=0, max_pending_per_account=2, free_transfers=True), FakeChain({}))
    admit(pool, free)
    assert rejection_reason(pool, transfer(key(1), sequence=1, fee=1, amount=0)) is Policy.UNFUNDED
    admit(pool, transfer(key(1), sequence=1, fee=0, amount=0))
    assert rejection_reason(pool, transfer(key(1), sequence=2, fee=0, amount=0)) is Policy.TOO_MANY_PENDING
