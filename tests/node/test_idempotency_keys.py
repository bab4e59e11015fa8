"""The node keeps an idempotency key exactly as long as promised, and never without its transfer."""

from __future__ import annotations

import pytest

from pychain.chain.transaction import decode_transfer
from pychain.ledger.idempotency_key import IdempotencyKey, KeyPool
from pychain.ledger.store import StoreError
from pychain.node import idempotency, key_table
from pychain.node.effects import Commit
from pychain.node.idempotency import CALLER_KEY_S, IdempotencyKeys, new_record
from pychain.node.requests import ForgetUnusedKeys, SubmitTransfer
from pychain.p2p import saved
from tests.node.test_local_transfers import COLD, OTHER, NodeWithChain, pay, txid

TRANSFER, OTHER_TRANSFER = decode_transfer(pay(COLD, 0)), decode_transfer(pay(OTHER, 0))


def key(name: object, pool: KeyPool = KeyPool.CALLER, sender: bytes = COLD.key) -> IdempotencyKey:
    return IdempotencyKey.of(str(name), pool, sender)


def submit_with_keys(chain: NodeWithChain, sequences: range, pool: KeyPool = KeyPool.CALLER) -> None:
    for sequence in sequences:
        raw = pay(COLD, sequence)
        assert chain.harness.request(SubmitTransfer(raw, True, key(sequence, pool))) == txid(raw)


def sequences_with_keys(chain: NodeWithChain, count: int) -> list[int]:
    """Returns the sequences of the transfers whose keys the node has."""
    found = [chain.queries.idempotency_keys.find(key(sequence)) for sequence in range(count)]
    return [each.sequence for each in found if each is not None]


@pytest.fixture
def small_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(key_table, "PAGE_RECORDS", 3)


@pytest.mark.usefixtures("small_pages")
@pytest.mark.parametrize("shutdown", ["crash", "stop", "crash during a checkpoint"])
def test_keys_in_pages_and_in_the_log_survive_a_restart(shutdown: str) -> None:
    chain = NodeWithChain()
    for first in (0, 4, 8):
        submit_with_keys(chain, range(first, first + 4))
        if shutdown == "crash during a checkpoint":
            chain.harness.held_back = (Commit,)
        # The node writes a checkpoint once a minute.
        chain.harness.wait(61)
        chain.restart(shutdown)
    submit_with_keys(chain, range(12, 14))
    chain.restart(shutdown)
    assert sequences_with_keys(chain, 14) == list(range(14))
    assert len(chain.queries.idempotency_keys.queues[KeyPool.CALLER].records) == 14


def test_torn_log_entry_loses_the_key_together_with_its_transfer() -> None:
    chain = NodeWithChain()
    submit_with_keys(chain, range(2))
    log = chain.harness.store.transfer_log
    [(number, segment)] = log.segments().items()
    log.discard(number + 1)
    log.append(number, segment[:-1])
    chain.restart()
    assert (sequences_with_keys(chain, 2), chain.mempool()) == ([0], [pay(COLD, 0)])


def test_key_is_unknown_if_its_transfer_cannot_be_written(monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(segment: int, data: bytes) -> None:
        raise StoreError("the disk is full")

    chain = NodeWithChain()
    monkeypatch.setattr(chain.harness.store.transfer_log, "append", fail)
    assert chain.harness.request(SubmitTransfer(pay(COLD, 0), True, key(0))).code == "stopping"
    assert sequences_with_keys(chain, 1) == []


def test_key_of_a_transfer_that_was_pending_already_is_stored() -> None:
    chain = NodeWithChain()
    chain.submit(pay(COLD, 0))
    chain.harness.request(SubmitTransfer(pay(COLD, 0), False, key(0)))
    chain.restart()
    assert (sequences_with_keys(chain, 1), chain.mempool()) == ([0], [pay(COLD, 0)])


@pytest.mark.usefixtures("small_pages")
def test_pages_of_forgotten_keys_are_deleted_from_the_store(monkeypatch: pytest.MonkeyPatch) -> None:
    """Only the last four keys are kept. A page holds three keys, so pages 0 and 1 are deleted."""
    monkeypatch.setattr(idempotency, "MAX_AUTOMATIC_KEYS", 4)
    chain = NodeWithChain()
    for first in (0, 5):
        submit_with_keys(chain, range(first, first + 5), KeyPool.AUTOMATIC)
        chain.restart("stop")
    assert sequences_with_keys(chain, 10) == [6, 7, 8, 9]
    assert [bool(chain.harness.store.table(f"keys v1 automatic {page}")) for page in range(4)] == [0, 0, 1, 1]


def test_keys_of_reverted_transfers_do_not_return_after_a_crash() -> None:
    chain = NodeWithChain()
    submit_with_keys(chain, range(3))
    # Transfer 0 is mined, a conflicting transfer replaces transfer 1, and transfer 2 stays pending.
    chain.mine(pay(COLD, 0), pay(COLD, 1, fee=2_000))
    chain.harness.request(ForgetUnusedKeys())
    chain.restart()
    assert sequences_with_keys(chain, 3) == [0, 2]


@pytest.mark.usefixtures("small_pages")
@pytest.mark.parametrize("body", ["text", (3, [b"short"]), (3, [b"\xff" * 105]), (9, [])])
def test_damaged_page_loses_only_its_own_keys(body: object) -> None:
    """A page holds three keys, so page 1 has the keys 3 to 5."""
    chain = NodeWithChain()
    submit_with_keys(chain, range(7))
    chain.restart("stop")
    chain.harness.node._ledger.overlay.put_table("keys v1 caller 1", saved.dump(b"pychain key page 1\n", body))
    for _ in range(2):
        chain.restart("stop")
        assert sequences_with_keys(chain, 7) == [0, 1, 2, 6]


def test_callers_key_is_kept_for_72_hours_and_then_makes_room() -> None:
    keys = IdempotencyKeys()
    keys.add(new_record(key("old"), TRANSFER, 0))
    keys.add(new_record(key("new"), TRANSFER, CALLER_KEY_S))
    assert keys.find(key("old")) is not None
    # The arguments are the number of new keys, the limit, and the time.
    assert [keys.has_room(1, 2, CALLER_KEY_S + extra_s) for extra_s in (0, 1)] == [False, True]
    assert not keys.has_room(2, 2, CALLER_KEY_S + 1)
    keys.add(new_record(key("newest"), TRANSFER, CALLER_KEY_S + 1))
    assert (keys.find(key("old")), keys.find(key("new")) is not None) == (None, True)


def test_web_keys_are_counted_by_sender_and_apart_from_the_others(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(idempotency, "MAX_WEB_KEYS_PER_SENDER", 2)
    monkeypatch.setattr(idempotency, "MAX_AUTOMATIC_KEYS", 3)
    keys = IdempotencyKeys()
    keys.add(new_record(key(0, KeyPool.WEB, OTHER.key), OTHER_TRANSFER, 0))
    for number in range(5):
        keys.add(new_record(key(number, KeyPool.WEB), TRANSFER, 0))
    assert keys.find(key(0, KeyPool.WEB, OTHER.key)).txid == OTHER_TRANSFER.txid
    assert [keys.find(key(number, KeyPool.WEB)) is not None for number in range(3)] == [True, True, False]
    assert keys.is_short_of_room(KeyPool.WEB, COLD.key)
    assert (keys.find(key(0)), keys.has_room(1, 1, 0)) == (None, True)
