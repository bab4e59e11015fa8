"""The node's saved tables across versions. Tables of a newer version are kept, and that version reads them again."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from pychain.ledger.memory_store import MemoryStore
from pychain.ledger.store import Batch
from pychain.node.events import Notice
from pychain.node.inputs import Stop
from pychain.node.requests import Ban, ClearBans, SubmitTransfer
from pychain.p2p import saved
from pychain.testing.chainspec.keys import Signer, signer
from pychain.testing.chainspec.network import Network
from tests.support.puppet import PeerHarness

ALICE, BOB, CAROL = signer("alice"), signer("bob"), signer("carol")
NETWORK = Network(allocations=((ALICE.key, 10_000_000), (BOB.key, 10_000_000), (CAROL.key, 10_000_000)))
TABLES = {"addresses": 2, "bans": 1, "anchors": 1, "own": 2, "mempool": 1}
"""The current format version of each table."""


@contextmanager
def newer_version() -> Iterator[None]:
    """Act as a version that has raised the format of every table, and that also reads the present formats."""

    def next_format(magic: bytes) -> bytes:
        return magic.replace(b"%d\n" % saved.version(magic), b"%d\n" % (saved.version(magic) + 1))

    dump, load = saved.dump, saved.load
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(saved, "dump", lambda magic, table: dump(next_format(magic), table))
        patch.setattr(
            saved,
            "load",
            lambda magic, data, decoder: load(magic if data.startswith(magic) else next_format(magic), data, decoder),
        )
        yield


def run_and_stop(store: MemoryStore, sender: Signer, banned: str) -> PeerHarness:
    """Run a node that pays, bans a host and connects to an outbound peer, and then stop it."""
    harness = PeerHarness(NETWORK, store=store)
    harness.request(SubmitTransfer(sender.transfer(NETWORK.genesis_hash, 0, BOB.key, amount=1, fee=1000)))
    harness.request(Ban(banned, 3600))
    harness.connect_peer(f"{banned[:2]}.1.1.1", inbound=False)
    harness.feed(Stop())
    return harness


def restored_state(harness: PeerHarness) -> tuple[set[bytes], set[str], set[str]]:
    """Returns the senders in the mempool, the banned subnets and the known hosts."""
    queries = harness.node.queries
    senders = {pending.transfer.sender for pending in queries.mempool.entries()}
    return (
        senders,
        {str(ban.network) for ban in queries.bans(harness.now)},
        {known.address.host for known in queries.addresses()},
    )


def logged_warnings(harness: PeerHarness) -> list[str]:
    return [event.text for event in harness.events if isinstance(event, Notice) and event.level == "warning"]


def test_tables_of_a_newer_version_survive_a_downgrade() -> None:
    with newer_version():
        store = run_and_stop(MemoryStore(), ALICE, "60.0.0.1").store
        written = {name: store.table(name) for name in TABLES}
    harness = PeerHarness(NETWORK, store=store)
    assert restored_state(harness) == (set(), set(), set())
    assert logged_warnings(harness) == [
        f"the table '{name}' is kept and starts empty here: a table written by a newer pychain (format {version + 1})"
        for name, version in TABLES.items()
    ]
    downgraded = run_and_stop(store, CAROL, "70.0.0.1")
    assert restored_state(PeerHarness(NETWORK, store=store)) == ({CAROL.key}, {"70.0.0.1/32"}, {"70.1.1.1"})
    for name, version in TABLES.items():
        assert store.table(f"{name} {version + 1}") == written[name]
    with newer_version():
        harness = PeerHarness(NETWORK, store=downgraded.store)
        both = ({ALICE.key, CAROL.key}, {"60.0.0.1/32", "70.0.0.1/32"}, {"60.1.1.1", "70.1.1.1"})
        assert (restored_state(harness), logged_warnings(harness)) == (both, [])
        harness.feed(Stop())
        assert not any(store.table(f"{name} {version + 1}") for name, version in TABLES.items())
        assert restored_state(PeerHarness(NETWORK, store=store)) == both


def test_crash_before_the_first_save_keeps_newer_tables() -> None:
    with newer_version():
        store = run_and_stop(MemoryStore(), ALICE, "60.0.0.1").store
        before = {name: store.table(name) for name in TABLES}
    PeerHarness(NETWORK, store=store)
    assert {name: store.table(name) for name in TABLES} == before


def test_bans_of_the_operator_are_stored_without_a_stop() -> None:
    harness = PeerHarness(NETWORK, store=MemoryStore())
    for request, expected in (
        (Ban("192.0.2.1", 3600), {"192.0.2.1/32"}),
        (Ban("192.0.2.2", 3600), {"192.0.2.1/32", "192.0.2.2/32"}),
        (Ban("192.0.2.1", 0), {"192.0.2.2/32"}),
        (ClearBans(), set()),
    ):
        harness.request(request)
        assert restored_state(PeerHarness(NETWORK, store=harness.store))[1] == expected


def test_damaged_tables_are_reported_as_unreadable() -> None:
    store = run_and_stop(MemoryStore(), ALICE, "60.0.0.1").store
    store.commit(Batch(tables=dict.fromkeys(TABLES, b"pychain")))
    store.advance()
    assert [text.partition(":")[0] for text in logged_warnings(PeerHarness(NETWORK, store=store))] == [
        f"the table '{name}' is unreadable and starts empty" for name in TABLES
    ]
