"""Local transfers survive a crash of their node.

`test_local_transfers.py` explains the terms and the accounts.
"""

import errno
import re
from random import Random

import pytest

from pychain.base.errors import DecodeError
from pychain.ledger.store import Batch, StoreError
from pychain.node import local_table
from pychain.node.effects import Commit, VerifyTransfers
from pychain.node.inputs import Asked
from pychain.node.requests import DropTransfer, SubmitTransfer
from pychain.p2p import saved
from tests.support.vocabulary import (
    ALICE,
    BOB,
    NEWCOMER,
    SHOP,
    NodeWithChain,
    txid,
)


def test_transfer_whose_block_was_lost_in_a_crash_is_pending():
    node, payment = NodeWithChain(), ALICE.pay(SHOP)
    node.submit(payment)

    # The payment leaves the mempool for a block that never reaches the disk, and the time to save the mempool passes.
    node.hold(Commit)
    node.mine(payment)
    node.wait_until_saved()
    assert node.mempool() == []

    node.restart(after="crash")
    assert node.height == 0
    assert node.mempool() == [payment]


def test_relayed_transfer_becomes_local_when_it_is_submitted():
    node, also_submitted, only_relayed = NodeWithChain(), ALICE.pay(SHOP), BOB.pay(SHOP)
    node.connect_peer().send_transfers(also_submitted, only_relayed)
    node.submit(also_submitted)

    # The mempool has not been saved yet, so only local transfers survive.
    node.restart(after="crash")
    assert node.mempool() == [also_submitted]


def test_transfers_accepted_together_share_one_log_write(monkeypatch):
    node, writes = NodeWithChain(), []
    monkeypatch.setattr(node.store.transfer_log, "append", lambda segment, data: writes.append(data))
    node.hold(VerifyTransfers)
    for sequence in range(30):
        node.start_request(SubmitTransfer(ALICE.pay(SHOP, sequence=sequence)))

    # The first signature has its own job, and the other 29 are checked together after it.
    node.release()
    assert len(node.answers) == 30
    assert len(writes) == 2


def test_transfer_that_cannot_be_written_is_refused_and_not_announced(monkeypatch):
    def fail(segment, data):
        raise StoreError("the disk is full")

    node = NodeWithChain()
    peer = node.connect_peer(inbound=False)
    monkeypatch.setattr(node.store.transfer_log, "append", fail)

    assert node.refusal_of(ALICE.pay(SHOP)).code == "stopping"
    assert node.stopped.fault == "the disk is full"
    assert peer.all("inv") == []


@pytest.mark.parametrize("step", ["append", "sync"])
def test_drop_that_cannot_be_stored_is_not_confirmed(step, monkeypatch):
    def fail(*arguments):
        raise StoreError("the disk is full", errno.ENOSPC)

    node, payment = NodeWithChain(), ALICE.pay(SHOP)
    node.submit(payment)
    monkeypatch.setattr(node.store.transfer_log, step, fail)

    node.feed(Asked(99, DropTransfer(txid(payment))))

    assert 99 not in node.answers
    assert node.stopped.fault == "the disk is full"


@pytest.mark.parametrize("code", [errno.EMFILE, errno.ENFILE])
def test_drop_during_a_shortage_of_descriptors_does_not_stop_the_node(code, monkeypatch):
    def fail():
        raise StoreError("too many open files", code)

    node, replacement = NodeWithChain(), ALICE.pay(SHOP, fee=2_000)
    peer = node.connect_peer()
    node.submit(ALICE.pay(SHOP, fee=1_000))
    monkeypatch.setattr(node.store.transfer_log, "sync", fail)

    peer.send_transfers(replacement)

    assert node.stopped is None
    assert node.mempool() == [replacement]


@pytest.mark.parametrize("lost_bytes", [1, 100, 185])
def test_truncated_log_keeps_its_complete_records(lost_bytes):
    node = NodeWithChain()
    first, second, third = (ALICE.pay(SHOP, sequence=sequence) for sequence in range(3))
    node.submit(first, second)

    # A crash cuts off the end of the second record. That is normal, so there is no warning.
    log = node.store.transfer_log
    [(segment, data)] = log.segments().items()
    log.discard(segment + 1)
    log.append(segment, data[:-lost_bytes])
    node.restart(after="crash")
    assert node.mempool() == [first]
    assert node.logged_warnings() == []

    # The incomplete record does not hide the records that are written after it.
    node.submit(second, third)
    node.restart(after="crash")
    assert node.mempool() == [first, second, third]


def test_damaged_log_is_reported():
    node, payment = NodeWithChain(), ALICE.pay(SHOP)
    node.submit(payment)

    # A record has its full length of five bytes, but cannot be decoded.
    node.store.transfer_log.append(0, (5).to_bytes(4, "big") + b"noise")
    node.restart(after="crash")
    assert node.mempool() == [payment]
    assert any("log of local transfers" in warning for warning in node.logged_warnings())


def test_flipped_bit_in_the_log_loses_at_most_one_entry_and_is_reported():
    payments, random = [ALICE.pay(SHOP, sequence=sequence) for sequence in range(3)], Random(1)
    for attempt in range(24):
        node = NodeWithChain()
        node.submit(*payments)
        log = node.store.transfer_log
        [(segment, data)] = log.segments().items()

        # An entry is a length of four bytes, and then this text. Damage each byte of each length, and then random ones.
        texts = [found.start() for found in re.finditer(b"pychain own log", data)]
        length_bytes = [text - back for text in texts for back in (1, 2, 3, 4)]
        position = length_bytes[attempt] if attempt < len(length_bytes) else random.randrange(len(data))
        damaged = bytearray(data)
        damaged[position] ^= 1 << random.randrange(8)
        log.discard(segment + 1)
        log.append(segment, bytes(damaged))

        # Either one transfer is lost with a warning, or none is lost.
        node.restart(after="crash")
        has_warned = any("log of local" in warning for warning in node.logged_warnings())
        assert set(node.local_transfers()) <= set(payments)
        assert len(node.local_transfers()) == (2 if has_warned else 3), attempt


def test_checkpoints_keep_the_log_short_and_a_stop_empties_it(monkeypatch):
    monkeypatch.setattr(local_table, "MIN_LOG_BYTES", 2_000)
    node = NodeWithChain()

    # Without checkpoints, the log would grow by more than 155 bytes for each transfer.
    for sequence in range(60):
        node.submit_and_mine(ALICE.pay(SHOP, sequence=sequence))
        log_bytes = sum(len(data) for data in node.store.transfer_log.segments().values())
        assert log_bytes < 2_500, "the log may exceed its 2,000 bytes only by the latest entries"

    # The checkpoints and the rest of the log still have every transfer.
    node.restart(after="crash")
    node.reorganise(depth=60)
    assert len(node.local_transfers()) == 60

    node.stop()
    assert node.store.transfer_log.segments() == {}


def test_log_stays_until_its_checkpoint_is_durable():
    node, payment = NodeWithChain(), ALICE.pay(SHOP)

    # The checkpoint with the payment waits behind the commit of an empty block.
    node.hold(Commit)
    node.mine()
    node.submit(payment)
    node.wait_until_saved()

    # Only the block's commit finishes, so the payment can only return from the log.
    node.execute_oldest_held()
    node.restart(after="crash")
    assert node.mempool() == [payment]


def test_reorganisation_missing_from_the_log_is_detected_at_startup():
    node, spending = NodeWithChain(), NEWCOMER.pay(SHOP, amount=100_000)
    node.mine(ALICE.pay(NEWCOMER, amount=500_000))
    node.submit_and_mine(spending)
    node.restart(after="stop")  # the stop writes a checkpoint, which lists the spending as mined

    # The reorganisation reaches the disk, but every segment of the log is lost.
    node.reorganise(depth=2)
    node.store.transfer_log.discard(2**32)  # deletes the segments below this number
    node.restart(after="crash")

    node.wait(1)
    assert node.pending(NEWCOMER) == [spending]


def test_version_1_table_identifies_the_local_transfers():
    node, local, relayed = NodeWithChain(), ALICE.pay(SHOP), BOB.pay(SHOP)

    # Version 1 saved only the txids of local transfers. The transfers themselves are in the saved mempool.
    tables = {
        "own": saved.dump(b"pychain own transfers 1\n", [txid(local)]),
        "mempool": saved.dump(b"pychain mempool 1\n", [local, relayed]),
    }
    node.store.commit(Batch(tables=tables))

    node.restart(after="crash")
    assert node.mempool() == [local, relayed]
    assert node.local_transfers() == [local]


@pytest.mark.parametrize("content", [[b"short"], 7, [0, [[b"no transfer", 0]], []], [0, [], [[b"hash", 1, []]]]])
@pytest.mark.parametrize("version", [1, 2])
def test_malformed_table_raises_decode_error(version, content):
    table = NodeWithChain().node._parts.tables.local
    malformed = saved.dump(b"pychain own transfers %d\n" % version, content)

    with pytest.raises(DecodeError):
        table.load(malformed)
