"""After a crash between any two effects, no announced block is lost and the balances are right."""

from __future__ import annotations

from itertools import count

from msgspec.structs import astuple

from pychain.consensus.rulebook import Rulebook
from pychain.ledger.memory_store import MemoryStore
from pychain.node.effects import Commit, Effect, Publish
from pychain.node.events import NewTip
from pychain.node.inputs import CommitDone
from pychain.node.requests import SubmitBlock
from pychain.testing.chainspec.forge import MINER, Forged, forge, genesis
from pychain.testing.chainspec.keys import Signer, signer
from pychain.testing.chainspec.network import Network
from pychain.testing.chainspec.reference import ReferenceChain
from tests.support.builder import spec_of
from tests.support.node_driver import LoneNode

ALICE, BOB = signer("alice"), signer("bob")
NETWORK = Network(maturity=2, allocations=((ALICE.key, 1_000_000), (BOB.key, 500_000)))
CLOCK = NETWORK.genesis_time + 1_000_000


class MachineCrash(Exception):  # noqa: N818 - not an error
    """The machine crashes here."""


class CrashingNode(LoneNode):
    """A node that crashes after it has passed a number of crash points.

    There is a crash point before each effect, and two more inside each commit.
    """

    def __init__(
        self, rulebook: Rulebook, store: MemoryStore, points_before_crash: int, announced: list[bytes]
    ) -> None:
        self.points_before_crash = points_before_crash
        self.announced = announced
        super().__init__(rulebook, CLOCK, store)

    def _pass_crash_point(self) -> None:
        if self.points_before_crash == 0:
            raise MachineCrash
        self.points_before_crash -= 1

    def _execute_effect(self, effect: Effect) -> None:
        self._pass_crash_point()
        if isinstance(effect, Commit):
            self.store.start(effect.batch)
            self._pass_crash_point()
            self.store.finish()
            self._pass_crash_point()
            self.store.advance()
            self._inbox.append(CommitDone(effect.job))
            return
        if isinstance(effect, Publish) and isinstance(effect.event, NewTip):
            self.announced.append(effect.event.header.hash)
        super()._execute_effect(effect)


def pay(sender: Signer, sequence: int, recipient: Signer, amount: int) -> bytes:
    return sender.transfer(NETWORK.genesis_hash, sequence, recipient.key, amount, fee=10)


def competing_branches() -> list[Forged]:
    """Returns two branches that overtake each other twice, with transfers that differ between them.

    genesis -> a1 -> a2 -> a3 -> a4 -> a5*
            -> b1 -> b2 -> b3 -> b4
    """
    root = genesis(NETWORK)
    a1 = forge(NETWORK, "a1", root, [pay(ALICE, sequence=0, recipient=BOB, amount=100)])
    a2 = forge(NETWORK, "a2", a1, [pay(BOB, sequence=0, recipient=ALICE, amount=7)])
    b1 = forge(NETWORK, "b1", root, [pay(BOB, sequence=0, recipient=ALICE, amount=9)])
    b2 = forge(NETWORK, "b2", b1, [pay(ALICE, sequence=0, recipient=BOB, amount=100)])
    b3 = forge(
        NETWORK,
        "b3",
        b2,
        [pay(ALICE, sequence=1, recipient=BOB, amount=1), pay(BOB, sequence=1, recipient=ALICE, amount=2)],
    )
    a3 = forge(NETWORK, "a3", a2)
    a4 = forge(NETWORK, "a4", a3, [pay(ALICE, sequence=1, recipient=BOB, amount=5)])
    b4 = forge(NETWORK, "b4", b3)
    a5 = forge(NETWORK, "a5", a4)
    return [a1, a2, b1, b2, b3, a3, a4, b4, a5]


def accounts(node: LoneNode) -> list[tuple[int, int]]:
    return [astuple(node.node.queries.account(key)) for key in (ALICE.key, BOB.key, MINER)]


def reference_accounts(blocks: list[Forged], tip: bytes) -> list[tuple[int, int]]:
    """Returns the accounts after `tip`, computed by a reference chain that gets only the branch of `tip`."""
    chain = ReferenceChain(NETWORK.toml(), CLOCK)
    branch = "b" if tip in {block.hash for block in blocks if block.name.startswith("b")} else "a"
    for block in blocks:
        if block.name.startswith(branch) and chain.tip() != tip:
            chain.submit(block.raw)
    assert chain.tip() == tip
    return [chain.account(key) for key in (ALICE.key, BOB.key, MINER)]


def run_until_crash(store: MemoryStore, points_before_crash: int, blocks: list[Forged]) -> list[bytes] | None:
    """Run a node until it crashes. Returns the tips that it announced, or None if it finished without a crash."""
    announced: list[bytes] = []
    try:
        node = CrashingNode(Rulebook(spec_of(NETWORK)), store, points_before_crash, announced)
        for block in blocks:
            node.request(SubmitBlock(block.raw))
    except MachineCrash:
        return announced
    return None


def test_crash_at_any_point_keeps_announced_blocks_and_balances() -> None:
    blocks = competing_branches()
    for crash_point in count():
        store = MemoryStore()
        announced = run_until_crash(store, crash_point, blocks)
        if announced is None:
            break
        assert_restart_recovers(store, announced, blocks)
    assert crash_point > 50, "the scenario has many crash points"


def assert_restart_recovers(store: MemoryStore, announced: list[bytes], blocks: list[Forged]) -> None:
    """Assert that a restarted node has every block that it announced, has the right balances, and reaches the same
    tip.
    """
    store.crash()
    node = LoneNode(Rulebook(spec_of(NETWORK)), CLOCK, store)
    queries = node.node.queries
    for block_hash in announced:
        assert queries.entry(block_hash) is not None
        assert store.body(block_hash) is not None
    if announced:
        last = queries.entry(announced[-1])
        assert last is not None
        assert queries.tip.work >= last.work
    if queries.tip.height:
        assert accounts(node) == reference_accounts(blocks, queries.tip.hash)
    for block in blocks:
        node.request(SubmitBlock(block.raw))
    assert queries.tip.hash == blocks[-1].hash
    assert accounts(node) == reference_accounts(blocks, blocks[-1].hash)


def test_clean_restart_keeps_the_tip_and_the_accounts() -> None:
    blocks = competing_branches()
    store = MemoryStore()
    node = LoneNode(Rulebook(spec_of(NETWORK)), CLOCK, store)
    for block in blocks:
        node.request(SubmitBlock(block.raw))
    restarted = LoneNode(Rulebook(spec_of(NETWORK)), CLOCK, store)
    assert restarted.node.queries.tip.hash == node.node.queries.tip.hash
    assert accounts(restarted) == accounts(node)
