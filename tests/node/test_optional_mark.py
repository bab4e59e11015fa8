"""Networks with `shared_accounts_mark`: the stored chains of 0.2 and 0.3, and peers that run these versions."""

from __future__ import annotations

import pytest

from pychain.base.errors import ConfigError
from pychain.chain.hashes import hash_hex
from pychain.ledger.template import BlockTemplate
from pychain.node.requests import GetTemplate, InvalidateBlock, ReconsiderBlock, SubmitBlock
from pychain.testing.chainspec.forge import Forged, forge
from tests.support.puppet import Puppet, Stage, grow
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
TRUNK = [funding_block(), *grow(PLAIN, funding_block(), 3)]
BLOCKS_WITHOUT_MARK = grow(RULES_OF_0_2, TRUNK[-1], 6, "0.2")
MARKED = grow(RULES_OF_0_3, TRUNK[-1], 8, "0.3")
EARLY_PAYMENT = forge(CURRENT_RULES, "paid", TRUNK[1], [shared_payment()])
"""Block 3, with a payment from a shared account. Version 0.3 allows such a payment only from block 5 on."""
HELLO_VALUES_OF_0_3 = {"upgrades": [[5, RULES_OF_0_3.rules_at(5).mark]]}


def node_truncated_by_0_3(*mined_since: Forged) -> Stage:
    """Returns a node of 0.3 that has disconnected the blocks of 0.2, because they lack the upgrade's mark."""
    stage = restarted(submit(Stage(RULES_OF_0_2), [*TRUNK, *BLOCKS_WITHOUT_MARK]), RULES_OF_0_3)
    assert tip(stage) == TRUNK[-1].hash
    return submit(stage, mined_since)


def peer_of_0_3(stage: Stage) -> Puppet:
    peer = stage.puppet(ready=False)
    peer.greet(named=HELLO_VALUES_OF_0_3)
    return peer


def test_new_nodes_write_the_mark_and_list_it() -> None:
    stage = submit(Stage(CURRENT_RULES), TRUNK)
    template = stage.ask(GetTemplate())
    assert isinstance(template, BlockTemplate)
    assert template.mark == RULES_OF_0_3.rules_at(5).mark
    named = stage.puppet().all("hello")[0][-1]
    assert (named["upgrades"], named["shared_accounts_mark"]) == (HELLO_VALUES_OF_0_3["upgrades"], 5)


@pytest.mark.parametrize("is_pruned", [False, True])
def test_stored_chains_of_both_versions_open_unchanged(is_pruned: bool) -> None:
    for network, branch in ((RULES_OF_0_2, BLOCKS_WITHOUT_MARK), (RULES_OF_0_3, MARKED)):
        old = submit(Stage(network), [*TRUNK, *branch])
        old.store.prune(below=8 if is_pruned else 0, keep_bytes=0)
        stage = restarted(restarted(old, CURRENT_RULES), CURRENT_RULES)
        assert (tip(stage), warnings(stage)) == (branch[-1].hash, [])
        peer_of_0_3(stage)
        assert bool(warnings(stage)) == (network is RULES_OF_0_2), "a node of 0.3 cannot follow the unmarked chain"


def test_chain_truncated_by_0_3_is_restored() -> None:
    stage = restarted(node_truncated_by_0_3(), CURRENT_RULES)
    assert (tip(stage), warnings(stage)) == (BLOCKS_WITHOUT_MARK[-1].hash, [])


def test_truncated_chain_is_not_restored_over_newer_blocks() -> None:
    stage = node_truncated_by_0_3(*MARKED[:2])
    for _ in range(2):
        stage = restarted(stage, CURRENT_RULES)
        assert tip(stage) == MARKED[1].hash
        (warning,) = warnings(stage)
        assert "pychain 0.3 disconnected 6 blocks (5 to 10)" in warning
        assert f"reconsiderblock {hash_hex(BLOCKS_WITHOUT_MARK[0].hash)}" in warning
    assert stage.ask(ReconsiderBlock(BLOCKS_WITHOUT_MARK[0].hash)) is None
    assert (tip(stage), warnings(stage)) == (BLOCKS_WITHOUT_MARK[-1].hash, [])


def test_lighter_truncated_chain_causes_only_one_warning() -> None:
    stage = restarted(node_truncated_by_0_3(*MARKED), CURRENT_RULES)
    assert tip(stage) == MARKED[-1].hash
    assert "keeps its tip" in warnings(stage)[0]
    stage = restarted(stage, CURRENT_RULES)
    assert warnings(stage) == []
    more = grow(CURRENT_RULES, BLOCKS_WITHOUT_MARK[-1], 3)
    assert tip(submit(stage, more)) == more[-1].hash


def test_unmarked_block_refused_by_0_3_is_valid_now() -> None:
    old = submit(Stage(RULES_OF_0_3), TRUNK)
    assert old.ask(SubmitBlock(BLOCKS_WITHOUT_MARK[0].raw)) == "bad-cb-mark"
    assert restarted(old, CURRENT_RULES).ask(SubmitBlock(BLOCKS_WITHOUT_MARK[0].raw)) is None


def test_custom_activation_height_keeps_its_meaning() -> None:
    assert tip(restarted(submit(Stage(CURRENT_RULES), [*TRUNK, *BLOCKS_WITHOUT_MARK]), RULES_OF_0_3)) == TRUNK[-1].hash
    with pytest.raises(ConfigError, match="a shared account has paid in block 3"):
        restarted(submit(Stage(CURRENT_RULES), [*TRUNK[:2], EARLY_PAYMENT]), RULES_OF_0_3)


def test_mark_does_not_disconnect_old_peers() -> None:
    stage = Stage(CURRENT_RULES)
    peers = [stage.puppet(), peer_of_0_3(stage)]
    submit(stage, [*TRUNK, *MARKED])
    assert [(peer.farewell, peer.closed) for peer in peers] == [(None, None)] * 2
    (warning,) = warnings(stage)
    assert warning.startswith("peers with the rules of pychain 0.2 or older cannot follow this chain from block 5 on")


def test_peers_of_0_2_follow_an_unmarked_chain_until_a_shared_account_pays() -> None:
    stage = submit(Stage(CURRENT_RULES), [*TRUNK, *BLOCKS_WITHOUT_MARK])
    stage.puppet()
    assert warnings(stage) == []
    submit(stage, [forge(CURRENT_RULES, "paid", BLOCKS_WITHOUT_MARK[-1], [shared_payment()])])
    assert "0.2 or older cannot follow this chain from block 11 on, which has a payment" in warnings(stage)[0]


def test_early_payment_triggers_a_warning_about_0_3_peers() -> None:
    stage = submit(Stage(CURRENT_RULES), TRUNK[:2])
    peer_of_0_3(stage)
    stage.puppet(ready=False).greet(named={**HELLO_VALUES_OF_0_3, "shared_accounts_mark": 5})
    assert warnings(stage) == []
    submit(stage, [EARLY_PAYMENT])
    expected = (
        "peers with the rules of pychain 0.3 cannot follow this chain from block 3 on, which has a payment from a "
        "shared account: 1. Update them"
    )
    assert warnings(stage) == [expected]
    stage = restarted(stage, CURRENT_RULES)
    peer_of_0_3(stage)
    assert warnings(stage) == [expected]
    assert stage.ask(InvalidateBlock(EARLY_PAYMENT.hash)) is None
    assert warnings(stage) == []


def test_payment_at_the_activation_height_triggers_no_warning() -> None:
    stage = submit(Stage(CURRENT_RULES), [*TRUNK, forge(CURRENT_RULES, "paid", TRUNK[-1], [shared_payment()])])
    peer_of_0_3(stage)
    assert warnings(stage) == []


def test_later_upgrade_disconnects_old_peers_at_its_own_height() -> None:
    later = upgraded(SHARED_FROM_THE_START, SHARED_ACCOUNTS_AT_5, {"height": 2000, "max_block_bytes": 100_000})
    stage = submit(Stage(later), [*TRUNK, *MARKED])
    assert stage.puppet().closed is None
    assert "peers that do not follow the new rules from block 2000 on: 1" in warnings(stage)
