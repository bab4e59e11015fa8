"""The node keeps an idempotency key as long as promised, whatever its clock shows, and as long as its transfer."""

from __future__ import annotations

import pytest

from pychain.base.running_time import RunningTime
from pychain.base.time import NS, Now
from pychain.chain.transaction import decode_transfer
from pychain.ledger.idempotency_key import IdempotencyKey, KeyPool
from pychain.ledger.store import StoreError
from pychain.node import idempotency, key_table
from pychain.node.effects import Commit, VerifyTransfers
from pychain.node.idempotency import CALLER_KEY_S, IdempotencyKeys, new_record
from pychain.node.inputs import Stop
from pychain.node.requests import ForgetUnusedKeys, SubmitTransfer, SubmitTransfers
from pychain.p2p import saved
from tests.support.vocabulary import ALICE, BOB, SHOP, NodeWithChain, txid

TRANSFER, OTHER_TRANSFER = decode_transfer(ALICE.pay(SHOP, sequence=0)), decode_transfer(BOB.pay(SHOP, sequence=0))
DAY_S = 86_400


def key(name: object, pool: KeyPool = KeyPool.CALLER, sender: bytes = ALICE.key) -> IdempotencyKey:
    return IdempotencyKey.of(str(name), pool, sender)


def after(seconds: int) -> Now:
    return Now(seconds * NS, 0)


def has_room(node: NodeWithChain, limit: int) -> bool:
    return node.queries.idempotency_keys.has_room(1, limit, Now(node.mono_ns, node.wall_s))


def cut_power(node: NodeWithChain) -> None:
    node.store.transfer_log.cut_power()
    node.restart(after="crash")


def submit_with_keys(node: NodeWithChain, sequences: range, pool: KeyPool = KeyPool.CALLER) -> None:
    for sequence in sequences:
        raw = ALICE.pay(SHOP, sequence=sequence)
        assert node.request(SubmitTransfer(raw, True, key(sequence, pool))) == txid(raw)


def sequences_with_keys(node: NodeWithChain, count: int) -> list[int]:
    """Returns the sequences of the transfers whose keys the node has."""
    found = [node.queries.idempotency_keys.find(key(sequence)) for sequence in range(count)]
    return [each.sequence for each in found if each is not None]


@pytest.fixture
def small_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(key_table, "PAGE_RECORDS", 3)


@pytest.mark.usefixtures("small_pages")
@pytest.mark.parametrize(("shutdown", "is_checkpoint_unfinished"), [("crash", False), ("stop", False), ("crash", True)])
def test_keys_in_pages_and_in_the_log_survive_a_restart(shutdown: str, is_checkpoint_unfinished: bool) -> None:
    node = NodeWithChain()
    for first in (0, 4, 8):
        submit_with_keys(node, range(first, first + 4))
        if is_checkpoint_unfinished:
            node.held_back = (Commit,)
        # The node writes a checkpoint once a minute.
        node.wait(61)
        node.restart(after=shutdown)
    submit_with_keys(node, range(12, 14))
    node.restart(after=shutdown)
    assert sequences_with_keys(node, 14) == list(range(14))
    assert len(node.queries.idempotency_keys.queues[KeyPool.CALLER].records) == 14


def test_torn_log_entry_loses_the_key_together_with_its_transfer() -> None:
    node = NodeWithChain()
    submit_with_keys(node, range(2))
    log = node.store.transfer_log
    [(number, segment)] = log.segments().items()
    log.discard(number + 1)
    log.append(number, segment[:-1])
    node.restart(after="crash")
    assert (sequences_with_keys(node, 2), node.mempool()) == ([0], [ALICE.pay(SHOP, sequence=0)])


def test_key_is_unknown_if_its_transfer_cannot_be_written(monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(segment: int, data: bytes) -> None:
        raise StoreError("the disk is full")

    node = NodeWithChain()
    monkeypatch.setattr(node.store.transfer_log, "append", fail)
    assert node.request(SubmitTransfer(ALICE.pay(SHOP, sequence=0), True, key(0))).code == "stopping"
    assert sequences_with_keys(node, 1) == []


def test_key_of_a_transfer_that_was_pending_already_is_stored() -> None:
    node = NodeWithChain()
    node.submit(ALICE.pay(SHOP, sequence=0))
    node.request(SubmitTransfer(ALICE.pay(SHOP, sequence=0), False, key(0)))
    node.restart(after="crash")
    assert (sequences_with_keys(node, 1), node.mempool()) == ([0], [ALICE.pay(SHOP, sequence=0)])


@pytest.mark.usefixtures("small_pages")
def test_pages_of_forgotten_keys_are_deleted_from_the_store(monkeypatch: pytest.MonkeyPatch) -> None:
    """Only the last four keys are kept. A page holds three keys, so pages 0 and 1 are deleted."""
    monkeypatch.setattr(idempotency, "MAX_AUTOMATIC_KEYS", 4)
    node = NodeWithChain()
    for first in (0, 5):
        submit_with_keys(node, range(first, first + 5), KeyPool.AUTOMATIC)
        node.restart(after="stop")
    assert sequences_with_keys(node, 10) == [6, 7, 8, 9]
    assert [bool(node.store.table(f"keys v1 automatic {page}")) for page in range(4)] == [0, 0, 1, 1]


def test_keys_of_reverted_transfers_do_not_return_after_a_crash() -> None:
    node = NodeWithChain()
    submit_with_keys(node, range(3))
    # Transfer 0 is mined, a conflicting transfer replaces transfer 1, and transfer 2 stays pending.
    node.mine(ALICE.pay(SHOP, sequence=0), ALICE.pay(SHOP, sequence=1, fee=2_000))
    node.request(ForgetUnusedKeys())
    node.restart(after="crash")
    assert sequences_with_keys(node, 3) == [0, 2]


@pytest.mark.usefixtures("small_pages")
@pytest.mark.parametrize("body", ["text", (3, [b"short"]), (3, [b"\xff" * 105]), (9, [])])
def test_damaged_page_loses_only_its_own_keys(body: object) -> None:
    """A page holds three keys, so page 1 has the keys 3 to 5."""
    node = NodeWithChain()
    submit_with_keys(node, range(7))
    node.restart(after="stop")
    node.node._ledger.overlay.put_table("keys v1 caller 1", saved.dump(b"pychain key page 1\n", body))
    for _ in range(2):
        node.restart(after="stop")
        assert sequences_with_keys(node, 7) == [0, 1, 2, 6]


def test_callers_key_is_kept_for_72_hours_and_then_makes_room() -> None:
    running = RunningTime()
    keys = IdempotencyKeys(running)
    keys.add(new_record(key("old"), TRANSFER, running.read(after(0)), 0))
    keys.add(new_record(key("new"), TRANSFER, running.read(after(CALLER_KEY_S)), 0))
    assert keys.find(key("old")) is not None
    # The arguments are the number of new keys, the limit, and the time.
    assert [keys.has_room(1, 2, after(CALLER_KEY_S + extra_s)) for extra_s in (0, 1)] == [False, True]
    assert not keys.has_room(2, 2, after(CALLER_KEY_S + 1))
    keys.add(new_record(key("newest"), TRANSFER, running.seconds, 0))
    assert (keys.find(key("old")), keys.find(key("new")) is not None) == (None, True)


def test_web_keys_are_counted_by_sender_and_apart_from_the_others(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(idempotency, "MAX_WEB_KEYS_PER_SENDER", 2)
    monkeypatch.setattr(idempotency, "MAX_AUTOMATIC_KEYS", 3)
    keys = IdempotencyKeys(RunningTime())
    keys.add(new_record(key(0, KeyPool.WEB, BOB.key), OTHER_TRANSFER, 1, 0))
    for number in range(5):
        keys.add(new_record(key(number, KeyPool.WEB), TRANSFER, 1, 0))
    assert keys.find(key(0, KeyPool.WEB, BOB.key)).txid == OTHER_TRANSFER.txid
    assert [keys.find(key(number, KeyPool.WEB)) is not None for number in range(3)] == [True, True, False]
    assert keys.is_short_of_room(KeyPool.WEB, ALICE.key)
    assert (keys.find(key(0)), keys.has_room(1, 1, after(0))) == (None, True)


# --- a transfer never outlives its key


@pytest.mark.parametrize("pool", KeyPool)
@pytest.mark.parametrize("shutdown", ["stop", "crash after a save"])
def test_submission_is_not_saved_during_its_signature_check(pool: KeyPool, shutdown: str) -> None:
    node = NodeWithChain()
    node.held_back = (VerifyTransfers,)
    node.start_request(SubmitTransfer(ALICE.pay(SHOP, sequence=0), True, key(0, pool)))
    node.feed(Stop()) if shutdown == "stop" else node.wait(61)
    node.restart(after="crash")
    assert (sequences_with_keys(node, 1), node.mempool()) == ([], [])


@pytest.mark.parametrize(("pool", "kept"), [(KeyPool.CALLER, [0]), (KeyPool.AUTOMATIC, []), (KeyPool.WEB, [])])
def test_only_a_callers_key_is_synced_in_the_turn_that_accepts_its_transfer(pool: KeyPool, kept: list[int]) -> None:
    node = NodeWithChain()
    submit_with_keys(node, range(1), pool)
    cut_power(node)
    assert (len(node.queries.idempotency_keys.queues[pool].records), len(node.mempool())) == (len(kept), len(kept))


@pytest.mark.parametrize("pool", KeyPool)
def test_key_of_a_mined_transfer_survives_a_power_cut(pool: KeyPool) -> None:
    node = NodeWithChain()
    submit_with_keys(node, range(1), pool)
    node.mine(ALICE.pay(SHOP, sequence=0))
    cut_power(node)
    assert node.queries.idempotency_keys.find(key(0, pool)).txid == TRANSFER.txid


def test_key_that_a_killed_process_has_not_synced_is_synced_at_the_start(monkeypatch: pytest.MonkeyPatch) -> None:
    node = NodeWithChain()
    with monkeypatch.context() as patch:
        patch.setattr(node.store.transfer_log, "sync", lambda: None)
        submit_with_keys(node, range(1))
    node.store.crash()
    monkeypatch.setattr(node.store, "start", lambda batch: pytest.fail("a commit would sync the log too"))
    node.restart(after="crash")
    cut_power(node)
    assert sequences_with_keys(node, 1) == [0]


def test_transfers_of_one_request_share_a_sync(monkeypatch: pytest.MonkeyPatch) -> None:
    node, syncs = NodeWithChain(), []
    monkeypatch.setattr(node.store.transfer_log, "sync", lambda: syncs.append(None))
    node.request(
        SubmitTransfers(tuple(SubmitTransfer(ALICE.pay(SHOP, sequence=n), True, key(n)) for n in range(50)), True)
    )
    assert (len(node.mempool()), len(syncs)) == (50, 1)


def test_transfer_is_neither_confirmed_nor_announced_if_its_sync_fails(monkeypatch: pytest.MonkeyPatch) -> None:
    def fail() -> None:
        raise StoreError("the disk is broken")

    node = NodeWithChain()
    peer = node.connect_peer()
    node.wait(30)
    monkeypatch.setattr(node.store.transfer_log, "sync", fail)
    assert node.request(SubmitTransfer(ALICE.pay(SHOP, sequence=0), True, key(0))).code == "stopping"
    assert (sequences_with_keys(node, 1), peer.all("inv"), peer.all("txs")) == ([], [], [])


# --- wrong clocks


@pytest.mark.parametrize("pool", [KeyPool.CALLER, KeyPool.AUTOMATIC])
@pytest.mark.parametrize("restart", [None, "crash", "stop"])
@pytest.mark.parametrize("offsets_s", [(0, 365 * DAY_S, 0), (-30 * DAY_S, 0, 0), (0, -30 * DAY_S, 30 * DAY_S)])
def test_wrong_clock_forgets_no_key(pool: KeyPool, restart: str | None, offsets_s: tuple[int, ...]) -> None:
    node = NodeWithChain()
    true_s = node.wall_s
    for sequence, offset_s in enumerate(offsets_s):
        node.wall_s = true_s + offset_s
        if restart:
            node.restart(after=restart)
        submit_with_keys(node, range(sequence, sequence + 1), pool)
        node.wait(61)
        assert not has_room(node, limit=1) or pool is not KeyPool.CALLER
    assert sequences_with_keys(node, 3) == [0, 1, 2]
    assert node.queries.idempotency_keys.find(key(1)).time in range(true_s + offsets_s[1], true_s + offsets_s[1] + 2)


@pytest.mark.parametrize("restart", [None, "crash", "stop"])
def test_key_from_the_future_expires_after_72_hours_of_running(restart: str | None) -> None:
    node = NodeWithChain()
    node.wall_s += 365 * DAY_S
    submit_with_keys(node, range(1))
    node.wall_s -= 365 * DAY_S
    node.mine(ALICE.pay(SHOP, sequence=0))
    for hours, is_expired in ((36, False), (35, False), (2, True)):
        node.move_clock(node.wall_s + hours * 3600)
        if restart:
            node.restart(after=restart)
        assert has_room(node, limit=1) == is_expired
    submit_with_keys(node, range(1, 2))
    assert sequences_with_keys(node, 2) == [1]


def test_keys_of_version_05_are_kept_for_72_hours_after_the_upgrade_and_take_no_room() -> None:
    running = RunningTime()
    keys = IdempotencyKeys(running)
    running.read(after(0))
    for name, wall_s in (("future", 2**32 - 1), ("past", 1)):
        keys.add(new_record(key(name), TRANSFER, 1, 0)[:-8] + wall_s.to_bytes(8, "big"))
    assert keys.has_room(1, 1, after(0))
    keys.add(new_record(key("new"), TRANSFER, running.read(after(CALLER_KEY_S - 1)), 0))
    assert (keys.find(key("future")).time, keys.find(key("past")).time) == (2**32 - 1, 1)
    assert not keys.has_room(1, 1, after(CALLER_KEY_S - 1))
    keys.add(new_record(key("newer"), TRANSFER, running.read(after(CALLER_KEY_S)), 0))
    assert (keys.find(key("future")), keys.find(key("past"))) == (None, None)
    assert not keys.has_room(1, 2, after(CALLER_KEY_S))
