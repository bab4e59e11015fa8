"""Hostile peers that abuse transfer relay: they misuse recovery and fast links, and send orphans."""

from __future__ import annotations

import itertools
from contextlib import ExitStack, suppress

import pytest

from pychain.chain import encode_address
from pychain.testing.chainspec.forge import forge
from pychain.testing.chainspec.wire import sha256d, transfer_body
from tests.integration.adversary.victim import ALICE, NETWORK, Victim
from tests.support.puppet import TRANSACTION, message

ALICE_ADDRESS = encode_address(NETWORK.hrp, ALICE.key)
RECOVERY = {"transfer_recovery": True}
FAST_LINKS = {**RECOVERY, "fast_links": True}
_UNIQUE = itertools.count()


def pay(victim: Victim, ahead: int = 0) -> bytes:
    sequence = victim.daemon.rpc("getaccount", ALICE_ADDRESS)["pending_sequence"] + ahead
    return ALICE.transfer(NETWORK.genesis_hash, sequence, ALICE.key, 0, 1000)


def orphan() -> bytes:
    """A transfer of the longest kind from an account that has nothing. Nobody checks its signature."""
    return transfer_body(sha256d(b"%d" % next(_UNIQUE)), 0, ALICE.key, 1, 1000, bytes(512)) + bytes(64)


@pytest.fixture
def pending(victim: Victim):
    """The txid of a pending transfer. Afterwards the mempool is mined."""
    yield bytes.fromhex(victim.daemon.rpc("sendrawtransaction", pay(victim).hex()))[::-1]
    raws = [bytes.fromhex(victim.daemon.rpc("getrawtransaction", txid)) for txid in victim.daemon.rpc("getrawmempool")]
    victim.tip = forge(NETWORK, f"mempool {next(_UNIQUE)}", victim.tip, raws)
    assert victim.daemon.rpc("submitblock", victim.tip.raw.hex()) is None


def assert_announced_to_new_peer(victim: Victim, txid: bytes) -> None:
    with victim.stranger("127.0.0.9") as honest:
        while txid not in honest.until("inv").fields[1]:
            pass


def test_unread_mempool_requests_do_not_block_relay(victim: Victim, pending: bytes) -> None:
    with ExitStack() as stack:
        for _ in range(40):
            stack.enter_context(victim.stranger(named=RECOVERY)).send(message("get_mempool") * 20)
        assert_announced_to_new_peer(victim, pending)
        victim.check()


@pytest.mark.parametrize("flood", [message("get_mempool"), message("inv_ack", 2**64 - 1)], ids=["mempool", "ack"])
def test_flood_of_recovery_messages_closes_the_connection(victim: Victim, pending: bytes, flood: bytes) -> None:
    with victim.stranger(named=RECOVERY) as flooder:
        flooder.send(flood * 400)
        assert flooder.until("goodbye").fields[0] == "misbehaviour"
    assert_announced_to_new_peer(victim, pending)
    victim.check()


def test_undelivered_announcements_do_not_block_relay(victim: Victim, pending: bytes) -> None:
    """Each liar overflows its table, for which the node asks only that liar for its mempool."""
    with ExitStack() as stack:
        liars = [stack.enter_context(victim.stranger(named=RECOVERY)) for _ in range(8)]
        for liar, _ in itertools.product(liars, range(6)):
            liar.say("inv", TRANSACTION, [sha256d(b"%d" % next(_UNIQUE)) for _ in range(1000)])
        liars[0].until("get_mempool")
        assert_announced_to_new_peer(victim, pending)
        victim.check()


def test_orphan_flood_does_not_evict_an_honest_orphan(victim: Victim, pending: bytes) -> None:
    first, second = pay(victim), pay(victim, ahead=1)
    with ExitStack() as stack:
        honest = stack.enter_context(victim.stranger("127.0.0.9"))
        honest.say("txs", [second])
        for _ in range(20):
            forger = stack.enter_context(victim.stranger(named=RECOVERY))
            with suppress(ConnectionError):
                forger.say("txs", [orphan() for _ in range(400)])
        forger.until("get_mempool")  # so the node has worked through the orphans
        honest.say("txs", [first])
        assert_announced_to_new_peer(victim, sha256d(second))
        victim.check()


def test_flood_of_fast_link_messages_closes_the_connection(victim: Victim, pending: bytes) -> None:
    with victim.stranger(named=FAST_LINKS) as flooder:
        flooder.send(message("fast_link") * 400)
        assert flooder.until("goodbye").fields[0] == "misbehaviour"
    assert_announced_to_new_peer(victim, pending)


def test_idle_fast_links_do_not_block_pushes_to_honest_peers(victim: Victim, pending: bytes) -> None:
    with ExitStack() as stack:
        for _ in range(40):
            stack.enter_context(victim.stranger(named=FAST_LINKS)).say("fast_link")
        honest = stack.enter_context(victim.stranger("127.0.0.9", named=FAST_LINKS))
        honest.say("fast_link")
        assert honest.until("inv").fields[1] == [pending]
        raw = pay(victim)
        victim.daemon.rpc("sendrawtransaction", raw.hex())
        assert honest.until("txs").fields[0] == [raw]
        victim.check()


@pytest.mark.wide
def test_flood_of_pushes_does_not_hold_up_the_push_of_an_honest_peer(victim: Victim, pending: bytes) -> None:
    """The flooders push a known transfer, which takes the short path, and orphans, which take the long one."""
    known = bytes.fromhex(victim.daemon.rpc("getrawtransaction", pending[::-1].hex()))
    with ExitStack() as stack:
        for _ in range(8):
            flooder = stack.enter_context(victim.stranger(named=FAST_LINKS))
            pushes = [message("txs", [known] * 8) + message("txs", [orphan()]) for _ in range(300)]
            flooder.send(message("fast_link") + b"".join(pushes))
        raw = pay(victim)
        stack.enter_context(victim.stranger("127.0.0.9", named=FAST_LINKS)).say("txs", [raw])
        assert_announced_to_new_peer(victim, sha256d(raw))
        victim.check()


def test_push_with_a_forged_signature_closes_the_connection(victim: Victim, pending: bytes) -> None:
    with victim.stranger(named=FAST_LINKS) as forger:
        forger.say("fast_link")
        forger.say("txs", [pay(victim)[:-64] + bytes(64)])
        assert forger.until("goodbye").fields[0] == "misbehaviour"
    assert victim.daemon.rpc("getrawmempool") == [pending[::-1].hex()]
