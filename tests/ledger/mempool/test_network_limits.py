"""The mempool limits that follow from a chain spec, and their effect on the mempool."""

from __future__ import annotations

from dataclasses import replace

import pytest

from pychain.chain.spec import packaged_spec
from pychain.ledger.mempool import Mempool, MempoolLimits, Policy, network_limits
from tests.ledger.mempool.pool_model import Chain, key, transfer
from tests.ledger.mempool.pool_steps import admit, refusal


@pytest.mark.parametrize(
    ("network", "in_spec", "node", "expected"),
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
    network: str, in_spec: tuple[int | None, bool | None], node: dict[str, bool], expected: tuple[int, bool, int]
) -> None:
    spec = replace(packaged_spec(network), max_pending_per_account=in_spec[0], free_transfers=in_spec[1])
    limits = network_limits(spec, **node)
    assert (limits.max_pending_per_account, limits.free_transfers, limits.relay_fee) == expected


def test_empty_account_can_send_only_free_transfers() -> None:
    free = transfer(key(1), 0, 0, amount=0)
    assert refusal(Mempool(MempoolLimits(relay_fee=0), Chain({})), free) is Policy.UNFUNDED
    pool = Mempool(MempoolLimits(relay_fee=0, max_pending_per_account=2, free_transfers=True), Chain({}))
    admit(pool, free)
    assert refusal(pool, transfer(key(1), 1, 1, amount=0)) is Policy.UNFUNDED
    admit(pool, transfer(key(1), 1, 0, amount=0))
    assert refusal(pool, transfer(key(1), 2, 0, amount=0)) is Policy.TOO_MANY_PENDING
