"""Tests of the swap against a counterparty that leaves, cheats, floods the history or chooses unfair terms.

The tests also include reorganisations, and payments that are not mined until their fee is raised.
"""

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import replace
from hashlib import sha256
from pathlib import Path
from typing import Any

import pytest
import swap
from swap import RemoteNode, Swap, Terms, offer, read_terms, secret_of

from pychain.client import ClientError
from pychain.testing import Network, Node, network
from pychain.wallet import Payment, dev_key, sign_shared_transfer

ALICE, BOB = dev_key(1), dev_key(2)
COINS_1, COINS_2 = 500_000_000, 300_000_000
DEPTH = 3
"""The number of confirmations that the terms require."""
BLOCKS_PER_WINDOW = 9
"""The number of blocks that the tests mine in one window."""
TOTAL_BLOCKS = 7 * BLOCKS_PER_WINDOW


class Chains:
    """Two chains, and the terms of a swap between Alice and Bob."""

    def __init__(self, first: Network, second: Network) -> None:
        self.nets = first, second
        self.node_1, self.node_2 = first[0], second[0]
        for net in self.nets:
            net[0].mine()  # gives each chain a tip with the current time
        now = max(node.rpc.getblockchaininfo().time for node in (self.node_1, self.node_2))
        specs = self.node_1.spec, self.node_2.spec
        terms = offer(ALICE, BOB.public_key, COINS_1, COINS_2, specs, now)
        self.terms: Terms = replace(terms, confirmations=DEPTH)
        self.before = self.balances()

    def balances(self) -> dict[str, tuple[int, int]]:
        return {
            name: (self.node_1.wallet(number).balance(), self.node_2.wallet(number).balance())
            for name, number in (("alice", 1), ("bob", 2))
        }

    def mine_next_blocks(self, min_fee: int) -> None:
        """Mines a block on each chain, with only the transfers that pay at least `min_fee`."""
        for net in self.nets:
            net.advance(self.terms.window_s // BLOCKS_PER_WINDOW)
            pool = net[0].call("getrawmempool", True)
            net[0].mine(txs=[txid for txid, entry in pool.items() if entry["fee"] >= min_fee])

    def run(self, parties: dict[str, Swap], reorg_after: int | None = None, min_fee: int = 0) -> None:
        """Runs the parties until after both timelocks have expired.

        After block number `reorg_after`, both chains reorganise one block less deep than the required confirmations.
        The transfers of the stale blocks must then be mined again.
        """
        for block in range(TOTAL_BLOCKS):
            for party in parties.values():
                party.act()
            self.mine_next_blocks(min_fee)
            if block == reorg_after:
                for net in self.nets:
                    net.reorg(depth=DEPTH - 1, add=1, drop=transfers_in(net[0], DEPTH - 1))

    def party(self, name: str, kind: type[Swap] = Swap) -> Swap:
        return kind(self.terms, {"alice": ALICE, "bob": BOB}[name], self.node_1, self.node_2)

    def changes(self) -> dict[str, tuple[int, int]]:
        """Returns each party's gain on both chains, rounded so that fees do not count."""
        after = self.balances()
        return {
            name: tuple(round((after[name][i] - self.before[name][i]) / 10**7) * 10**7 for i in (0, 1))
            for name in after
        }


def transfers_in(node: Node, depth: int) -> list[str]:
    """Returns the txids of the transfers in the last `depth` blocks."""
    heights = range(node.tip.height - depth + 1, node.tip.height + 1)
    blocks = [node.rpc.getblock(node.rpc.getblockhash(height), verbosity=1) for height in heights]
    return [txid for block in blocks for txid in block.tx[1:]]


SWAPPED = {"alice": (-COINS_1, COINS_2), "bob": (COINS_1, -COINS_2)}
UNCHANGED = {"alice": (0, 0), "bob": (0, 0)}


class Leaver(Swap):
    """A party that leaves after it has performed `steps_left` steps other than waiting."""

    steps_left = 0

    def act(self) -> str:
        if self.steps_left == 0:
            return "gone"
        state = super().act()
        self.steps_left -= state not in ("waiting", "done")
        return state


class LateClaimer(Swap):
    """Alice, who reveals the secret only after Bob's timelock has expired, and then tries to refund her deposit."""

    def act(self) -> str:
        self._deposit_1.refresh()
        self._deposit_2.refresh()
        if self._deposit_2.is_refundable and not self._deposit_2.is_spent(0):
            self._deposit_2.sweep(secret_of(ALICE, BOB.public_key))
        if self._deposit_1.is_refundable and not self._deposit_1.is_spent(0):
            self._deposit_1.sweep()
        return "waiting" if self._deposit_1.is_funded(0) or self._deposit_1.is_spent(0) else super().act()


class Underpayer(Swap):
    """A party that pays less than the agreed amount."""

    def __init__(self, terms: Terms, *others: Any) -> None:
        less = replace(terms, amount_1=terms.amount_1 - 10**8, amount_2=terms.amount_2 - 10**8)
        super().__init__(less, *others)


@pytest.fixture
def chains() -> Iterator[Chains]:
    with ExitStack() as stack:
        yield Chains(*[stack.enter_context(network(1, seed=number)) for number in (1, 2)])


@pytest.mark.parametrize(("reorg_after", "min_fee"), [(None, 0), (4, 0), (8, 0), (12, 0), (None, 5_000)])
def test_honest_parties_exchange_the_agreed_amounts(chains: Chains, reorg_after: int | None, min_fee: int) -> None:
    chains.run({name: chains.party(name) for name in ("alice", "bob")}, reorg_after, min_fee)
    assert chains.changes() == SWAPPED


def test_parties_swap_through_the_api(chains: Chains) -> None:
    """With `--pychain-faults=all`, this test also gets undone blocks, failed calls and lost answers."""
    nodes = [RemoteNode(node.url, node.login, node.spec) for node in (chains.node_1, chains.node_2)]
    parties = [Swap(chains.terms, key, *nodes) for key in (ALICE, BOB)]
    states: dict[Swap, str] = {}
    for node in [chains.node_1, chains.node_2] * TOTAL_BLOCKS:
        node.mine()
        states.update({party: try_to_act(party) for party in parties})  # after a fault, only a bare call is repeated
        if {*states.values()} == {"done"}:
            break
    assert chains.changes() == SWAPPED


def try_to_act(party: Swap) -> str:
    """Performs a party's step as the program does, which tries again after a node's error."""
    try:
        return party.act()
    except ClientError:
        return "trying again"


CONDITIONS = [(None, 0), (None, 5_000), *[(block, 0) for block in range(1, 30, 4)]]
"""Pairs of the block after which the chains reorganise, and the lowest fee that miners accept."""


@pytest.mark.parametrize(("reorg_after", "min_fee"), CONDITIONS)
@pytest.mark.parametrize("steps", range(4))
@pytest.mark.parametrize("who", ["alice", "bob"])
def test_party_loses_nothing_if_the_counterparty_leaves(
    chains: Chains, who: str, steps: int, reorg_after: int | None, min_fee: int
) -> None:
    """The counterparty leaves at any step. The remaining party gets a refund or the agreed coins."""
    remaining = "bob" if who == "alice" else "alice"
    leaver = chains.party(who, Leaver)
    leaver.steps_left = steps
    chains.run({who: leaver, remaining: chains.party(remaining)}, reorg_after, min_fee)
    assert chains.changes()[remaining] in (SWAPPED[remaining], UNCHANGED[remaining])


@pytest.mark.parametrize("reorg_after", [None, *range(26, 32)])
@pytest.mark.parametrize(("who", "kind"), [("alice", LateClaimer), ("alice", Underpayer), ("bob", Underpayer)])
def test_party_loses_nothing_if_the_counterparty_cheats(
    chains: Chains, who: str, kind: type[Swap], reorg_after: int | None
) -> None:
    remaining = "bob" if who == "alice" else "alice"
    chains.run({who: chains.party(who, kind), remaining: chains.party(remaining)}, reorg_after)
    assert chains.changes()[remaining] in (SWAPPED[remaining], UNCHANGED[remaining])


class Flooder(Swap):
    """A party that follows each of its steps with more than a history page of zero payments to both deposits."""

    def act(self) -> str:
        state = super().act()
        if state in ("paying", "taking"):
            for deposit in (self._deposit_1, self._deposit_2):
                for _ in range(swap.PAGE_SIZE + 1):
                    deposit._node.wallet(3).send(deposit.address, 0, fee=200)
        return state


@pytest.mark.parametrize("who", ["alice", "bob"])
def test_swap_completes_despite_a_flooded_history(chains: Chains, monkeypatch: pytest.MonkeyPatch, who: str) -> None:
    monkeypatch.setattr(swap, "PAGE_SIZE", 3)
    remaining = "bob" if who == "alice" else "alice"
    chains.run({who: chains.party(who, Flooder), remaining: chains.party(remaining)})
    assert chains.changes() == SWAPPED


class FeeClaimer(Swap):
    """Alice as a miner, who collects Bob's deposit as the fee of a payment from the deposit to itself."""

    def act(self) -> str:
        self._deposit_2.refresh()
        if not self._deposit_2.is_full:
            return "waiting" if self._deposit_2.is_spent(0) else super().act()
        node, condition = self._deposit_2._node, self._deposit_2.condition
        path = next(number for number, path in enumerate(condition.ways) if path.digest)
        payment, secret = Payment(condition.account, 0, COINS_2), secret_of(ALICE, BOB.public_key)
        transfer = sign_shared_transfer([ALICE], node.spec.genesis_hash, 0, payment, condition, path, secret)
        node.mine(txs=[transfer.raw.hex()])
        return "taking"


def test_bob_finds_the_secret_in_a_self_payment_of_the_deposit(chains: Chains) -> None:
    chains.run({"alice": chains.party("alice", FeeClaimer), "bob": chains.party("bob")})
    assert chains.changes()["bob"] == SWAPPED["bob"]


def test_alice_continues_until_her_claim_is_mined(chains: Chains) -> None:
    """Bob sees the secret in the mempool and claims first. Alice must still keep raising the fee of her own claim."""
    alice, bob = chains.party("alice"), chains.party("bob")
    while alice.act() != "taking":
        bob.act()
        chains.mine_next_blocks(0)
    assert bob.act() == "taking"
    chains.node_1.mine(DEPTH)
    assert alice.act() == "taking"


def test_bob_refunds_his_deposit_after_alice_refunded_hers(chains: Chains) -> None:
    alice, bob = chains.party("alice"), chains.party("bob")
    alice.act()
    while bob.act() != "paying":
        chains.mine_next_blocks(0)
    chains.run({})  # both timelocks expire while nobody acts
    chains.run({"alice": alice})
    chains.run({"bob": bob})
    assert chains.changes() == UNCHANGED


OTHER = dev_key(3).public_key
# For each case: the honest party, the changes to the terms, and a part of the reason for the refusal.
UNFAIR: dict[str, tuple[str, Callable[[Terms], dict[str, Any]], str]] = {
    "locks in the wrong order": ("bob", lambda terms: {"until_2": terms.until_1 + 1}, "two windows after"),
    "locks too close": ("bob", lambda terms: {"until_2": terms.until_1 - terms.window_s}, "two windows after"),
    "a short window": ("bob", lambda terms: {"window_s": 1, "until_2": terms.until_1 - 2}, "window_s must be"),
    "no confirmations": ("bob", lambda terms: {"confirmations": 0}, "confirmations must be"),
    "locked for decades": ("bob", lambda terms: {"until_1": 2**32 - 1, "until_2": 4 * 10**9}, "could be locked"),
    "a refund to somebody else": ("bob", lambda terms: {"bob": OTHER}, "neither Alice's nor Bob's"),
    "too little to claim": ("bob", lambda terms: {"amount_1": 1_000}, "both amounts"),
    "a secret that Bob knows": ("alice", lambda terms: {"digest": sha256(bytes(32)).digest()}, "not that of our"),
    "Alice locked for decades": ("alice", lambda terms: {"until_1": 2**32 - 1}, "could be locked"),
}


@pytest.mark.parametrize("case", UNFAIR)
def test_unfair_terms_are_refused(chains: Chains, case: str) -> None:
    who, change, reason = UNFAIR[case]
    chains.terms = replace(chains.terms, **change(chains.terms))
    if who == "bob":  # Alice has funded her deposit, so only the terms can stop Bob from paying
        chains.node_1.wallet(1).send(chains.party("alice")._deposit_1.address, chains.terms.amount_1)
        chains.node_1.mine(DEPTH)
    honest = chains.party(who)
    assert honest.act() == "done"
    assert reason in str(honest.refusal)
    assert [net[0].call("getrawmempool") for net in chains.nets] == [[], []]


def test_reuse_of_a_secret_is_refused(chains: Chains) -> None:
    assert chains.party("alice").act() == "paying"
    chains.mine_next_blocks(0)
    chains.terms = replace(chains.terms, until_1=chains.terms.until_1 + 1)
    again = chains.party("alice")
    assert (again.act(), "another swap" in str(again.refusal)) == ("done", True)


def test_terms_with_a_repeated_key_are_refused(tmp_path: Path) -> None:
    (tmp_path / "terms.json").write_text('{"amount_1": 500000000, "amount_1": 5}')
    with pytest.raises(ValueError, match="'amount_1' appears twice"):
        read_terms(tmp_path / "terms.json")
