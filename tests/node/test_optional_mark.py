"""Networks with `shared_accounts_mark`: the stored chains of 0.2 and 0.3, and peers that run these versions."""

from __future__ import annotations

import pytest

from pychain.base.errors import ConfigError
from pychain.chain.hashes import hash_hex
from pychain.ledger.template import BlockTemplate
from pychain.node.requests import GetTemplate, InvalidateBlock, ReconsiderBlock, SubmitBlock
from pychain.testing.chainspec.forge import Forged, forge
from tests.support.puppet import PeerHarness, Puppet, forge_chain
from tests.support.upgrades import (
    PLAIN,
    SHARED_FROM_THE_START,
    funding_block,
    restarted,
    shared_payment,
    submit,
    tip,
    upgraded,
    warnings,
)

SHARED_ACCOUNTS_AT_5 = {"height": 5, "shared_accounts": True}
RULES_OF_0_2, RULES_OF_0_3, CURRENT_RULES = (
    PLAIN,
    upgraded(SHARED_ACCOUNTS_AT_5),
    upgraded(SHARED_FROM_THE_START, SHARED_ACCOUNTS_AT_5),
)
"""Version 0.2 has no shared accounts. Version 0.3 activates them at block 5, whose coinbase must have a mark. Today
they are active from block 1, and the mark is optional.
"""
TRUNK = [funding_block(), *forge_chain(PLAIN, funding_block(), 3)]
BLOCKS_WITHOUT_MARK = forge_chain(RULES_OF_0_2, TRUNK[-1], 6, "0.2")
MARKED = forge_chain(RULES_OF_0_3, TRUNK[-1], 8, "0.3")
EARLY_PAYMENT = forge(CURRENT_RULES, "paid", TRUNK[1], [shared_payment()])
"""Block 3, with a payment from a shared account. Version 0.3 allows such a payment only from block 5 on."""
HELLO_VALUES_OF_0_3 = {"upgrades": [[5, RULES_OF_0_3.rules_at(5).mark]]}


def node_truncated_by_0_3(*mined_since: Forged) -> PeerHarness:
    """Returns a node of 0.3 that has disconnected the blocks of 0.2, because they lack the upgrade's mark."""
    harness = restarted(submit(PeerHarness(RULES_OF_0_2), [*TRUNK, *BLOCKS_WITHOUT_MARK]), RULES_OF_0_3)
    assert tip(harness) == TRUNK[-1].hash
    return submit(harness, mined_since)


def peer_of_0_3(harness: PeerHarness) -> Puppet:
    peer = harness.connect_peer(ready=False)
    peer.greet(named=HELLO_VALUES_OF_0_3)
    return peer


def test_new_nodes_write_the_mark_and_list_it() -> None:
    harness = submit(PeerHarness(CURRENT_RULES), TRUNK)
    template = harness.request(GetTemplate())
    assert isinstance(template, BlockTemplate)
    assert template.mark == RULES_OF_0_3.rules_at(5).mark
    named = harness.connect_peer().all("hello")[0][-1]
    assert (named["upgrades"], named["shared_accounts_mark"]) == (HELLO_VALUES_OF_0_3["upgrades"], 5)


@pytest.mark.parametrize("is_pruned", [False, True])
def test_stored_chains_of_both_versions_open_unchanged(is_pruned: bool) -> None:
    for network, branch in ((RULES_OF_0_2, BLOCKS_WITHOUT_MARK), (RULES_OF_0_3, MARKED)):
        old = submit(PeerHarness(network), [*TRUNK, *branch])
        old.store.prune(below=8 if is_pruned else 0, keep_bytes=0)
        harness = restarted(restarted(old, CURRENT_RULES), CURRENT_RULES)
        assert (tip(harness), warnings(harness)) == (branch[-1].hash, [])
        peer_of_0_3(harness)
        assert bool(warnings(harness)) == (network is RULES_OF_0_2), "a node of 0.3 cannot follow the unmarked chain"


def test_chain_truncated_by_0_3_is_restored() -> None:
    harness = restarted(node_truncated_by_0_3(), CURRENT_RULES)
    assert (tip(harness), warnings(harness)) == (BLOCKS_WITHOUT_MARK[-1].hash, [])


def test_truncated_chain_is_not_restored_over_newer_blocks() -> None:
    harness = node_truncated_by_0_3(*MARKED[:2])
    for _ in range(2):
        harness = restarted(harness, CURRENT_RULES)
        assert tip(harness) == MARKED[1].hash
        (warning,) = warnings(harness)
        assert "pychain 0.3 disconnected 6 blocks (5 to 10)" in warning
        assert f"reconsiderblock {hash_hex(BLOCKS_WITHOUT_MARK[0].hash)}" in warning
    assert harness.request(ReconsiderBlock(BLOCKS_WITHOUT_MARK[0].hash)) is None
    assert (tip(harness), warnings(harness)) == (BLOCKS_WITHOUT_MARK[-1].hash, [])


def test_lighter_truncated_chain_causes_only_one_warning() -> None:
    harness = restarted(node_truncated_by_0_3(*MARKED), CURRENT_RULES)
    assert tip(harness) == MARKED[-1].hash
    assert "keeps its tip" in warnings(harness)[0]
    harness = restarted(harness, CURRENT_RULES)
    assert warnings(harness) == []
    more = forge_chain(CURRENT_RULES, BLOCKS_WITHOUT_MARK[-1], 3)
    assert tip(submit(harness, more)) == more[-1].hash


def test_unmarked_block_refused_by_0_3_is_valid_now() -> None:
    old = submit(PeerHarness(RULES_OF_0_3), TRUNK)
    assert old.request(SubmitBlock(BLOCKS_WITHOUT_MARK[0].raw)) == "bad-cb-mark"
    assert restarted(old, CURRENT_RULES).request(SubmitBlock(BLOCKS_WITHOUT_MARK[0].raw)) is None


def test_custom_activation_height_keeps_its_meaning() -> None:
    assert (
        tip(restarted(submit(PeerHarness(CURRENT_RULES), [*TRUNK, *BLOCKS_WITHOUT_MARK]), RULES_OF_0_3))
        == TRUNK[-1].hash
    )
    with pytest.raises(ConfigError, match="a shared account has paid in block 3"):
        restarted(submit(PeerHarness(CURRENT_RULES), [*TRUNK[:2], EARLY_PAYMENT]), RULES_OF_0_3)


def test_mark_does_not_disconnect_old_peers() -> None:
    harness = PeerHarness(CURRENT_RULES)
    peers = [harness.connect_peer(), peer_of_0_3(harness)]
    submit(harness, [*TRUNK, *MARKED])
    assert [(peer.farewell, peer.closed) for peer in peers] == [(None, None)] * 2
    (warning,) = warnings(harness)
    assert warning.startswith("peers with the rules of pychain 0.2 or older cannot follow this chain from block 5 on")


def test_peers_of_0_2_follow_an_unmarked_chain_until_a_shared_account_pays() -> None:
    harness = submit(PeerHarness(CURRENT_RULES), [*TRUNK, *BLOCKS_WITHOUT_MARK])
    harness.connect_peer()
    assert warnings(harness) == []
    submit(harness, [forge(CURRENT_RULES, "paid", BLOCKS_WITHOUT_MARK[-1], [shared_payment()])])
    assert "0.2 or older cannot follow this chain from block 11 on, which has a payment" in warnings(harness)[0]


def test_early_payment_triggers_a_warning_about_0_3_peers() -> None:
    harness = submit(PeerHarness(CURRENT_RULES), TRUNK[:2])
    peer_of_0_3(harness)
    harness.connect_peer(ready=False).greet(named={**HELLO_VALUES_OF_0_3, "shared_accounts_mark": 5})
    assert warnings(harness) == []
    submit(harness, [EARLY_PAYMENT])
    expected = (
        "peers with the rules of pychain 0.3 cannot follow this chain from block 3 on, which has a payment from a "
        "shared account: 1. Update them"
    )
    assert warnings(harness) == [expected]
    harness = restarted(harness, CURRENT_RULES)
    peer_of_0_3(harness)
    assert warnings(harness) == [expected]
    assert harness.request(InvalidateBlock(EARLY_PAYMENT.hash)) is None
    assert warnings(harness) == []


def test_payment_at_the_activation_height_triggers_no_warning() -> None:
    harness = submit(PeerHarness(CURRENT_RULES), [*TRUNK, forge(CURRENT_RULES, "paid", TRUNK[-1], [shared_payment()])])
    peer_of_0_3(harness)
    assert warnings(harness) == []


def test_later_upgrade_disconnects_old_peers_at_its_own_height() -> None:
    later = upgraded(SHARED_FROM_THE_START, SHARED_ACCOUNTS_AT_5, {"height": 2000, "max_block_bytes": 100_000})
    harness = submit(PeerHarness(later), [*TRUNK, *MARKED])
    assert harness.connect_peer().closed is None
    assert "peers that do not follow the new rules from block 2000 on: 1" in warnings(harness)
