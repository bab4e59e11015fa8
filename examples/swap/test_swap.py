"""The swap against a counterparty that leaves, cheats, floods the history or chooses the terms, and with
reorganisations and payments that wait until their fee is raised."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import replace
from hashlib import sha256
from pathlib import Path
from typing import Any

import pytest
import swap
from swap import Swap, Terms, offer, read_terms, secret_of

from pychain.testing import Network, Node, network
from pychain.wallet import Payment, dev_key, sign_shared_transfer

ALICE, BOB = dev_key(1), dev_key(2)
COINS_1, COINS_2 = 500_000_000, 300_000_000
DEPTH = 3
TICKS = 9
"""Blocks in a window."""
LAST = 7 * TICKS


class Play:
    """Two chains, and two people who may leave."""

    def __init__(self, first: Network, second: Network) -> None:
        self.nets = first, second
        self.node_1, self.node_2 = first[0], second[0]
        for net in self.nets:
            net[0].mine()  # so that the chains know what time it is
        now = max(node.rpc.getblockchaininfo().time for node in (self.node_1, self.node_2))
        specs = self.node_1.spec, self.node_2.spec
        terms = offer(ALICE, BOB.public_key, COINS_1, COINS_2, specs, now)
        self.terms: Terms = replace(terms, confirmations=DEPTH)
        self.before = self.worth()

    def worth(self) -> dict[str, tuple[int, int]]:
        return {
            name: (self.node_1.wallet(number).balance(), self.node_2.wallet(number).balance())
            for name, number in (("alice", 1), ("bob", 2))
        }

    def tick(self, least_fee: int) -> None:
        """A block on each chain, whose miners take no lower fee."""
        for net in self.nets:
            net.advance(self.terms.window_s // TICKS)
            pool = net[0].call("getrawmempool", True)
            net[0].mine(txs=[txid for txid, entry in pool.items() if entry["fee"] >= least_fee])

    def run(self, people: dict[str, Swap], shaken: int | None = None, least_fee: int = 0) -> None:
        """Play to the end. shaken: the block after which both chains lose their last ones, one fewer than the
        confirmations, and what was in them has to be mined again."""
        for block in range(LAST):
            for person in people.values():
                person.act()
            self.tick(least_fee)
            if block == shaken:
                for net in self.nets:
                    net.reorg(depth=DEPTH - 1, add=1, drop=transfers_in(net[0], DEPTH - 1))

    def person(self, name: str, kind: type[Swap] = Swap) -> Swap:
        return kind(self.terms, {"alice": ALICE, "bob": BOB}[name], self.node_1, self.node_2)

    def changes(self) -> dict[str, tuple[int, int]]:
        """The gains of each on both chains, fees aside."""
        after = self.worth()
        return {
            name: tuple(round((after[name][i] - self.before[name][i]) / 10**7) * 10**7 for i in (0, 1))
            for name in after
        }


def transfers_in(node: Node, depth: int) -> list[str]:
    """The transfers of the last blocks."""
    heights = range(node.tip.height - depth + 1, node.tip.height + 1)
    blocks = [node.rpc.getblock(node.rpc.getblockhash(height), verbosity=1) for height in heights]
    return [txid for block in blocks for txid in block.tx[1:]]


DONE = {"alice": (-COINS_1, COINS_2), "bob": (COINS_1, -COINS_2)}
NOTHING = {"alice": (0, 0), "bob": (0, 0)}


class Leaver(Swap):
    """Leaves after some acts that did something."""

    left = 0

    def act(self) -> str:
        if self.left == 0:
            return "gone"
        said = super().act()
        self.left -= said not in ("waiting", "done")
        return said


class Late(Swap):
    """Alice, who shows the secret only when Bob can take the coins back, and then takes back the own ones as well."""

    def act(self) -> str:
        self._first.look()
        self._second.look()
        if self._second.is_open and not self._second.taken(0):
            self._second.take(secret_of(ALICE, BOB.public_key))
        if self._first.is_open and not self._first.taken(0):
            self._first.take()
        return "waiting" if self._first.paid(0) or self._first.taken(0) else super().act()


class Mean(Swap):
    """Pays less than was agreed."""

    def __init__(self, terms: Terms, *others: Any) -> None:
        less = replace(terms, amount_1=terms.amount_1 - 10**8, amount_2=terms.amount_2 - 10**8)
        super().__init__(less, *others)


@pytest.fixture
def play() -> Iterator[Play]:
    with ExitStack() as stack:
        yield Play(*[stack.enter_context(network(1, seed=number)) for number in (1, 2)])


@pytest.mark.parametrize(("shaken", "least_fee"), [(None, 0), (4, 0), (8, 0), (12, 0), (None, 5_000)])
def test_both_get_what_was_agreed(play: Play, shaken: int | None, least_fee: int) -> None:
    play.run({name: play.person(name) for name in ("alice", "bob")}, shaken, least_fee)
    assert play.changes() == DONE


SHAKEN = [(None, 0), (None, 5_000), *[(block, 0) for block in range(1, 30, 4)]]


@pytest.mark.parametrize(("shaken", "least_fee"), SHAKEN)
@pytest.mark.parametrize("acts", range(4))
@pytest.mark.parametrize("who", ["alice", "bob"])
def test_who_acts_in_time_loses_nothing(play: Play, who: str, acts: int, shaken: int | None, least_fee: int) -> None:
    """The other one leaves at any step. Whoever stays has the own coins, or those that were agreed."""
    stays = "bob" if who == "alice" else "alice"
    leaver = play.person(who, Leaver)
    leaver.left = acts
    play.run({who: leaver, stays: play.person(stays)}, shaken, least_fee)
    assert play.changes()[stays] in (DONE[stays], NOTHING[stays])


@pytest.mark.parametrize("shaken", [None, *range(26, 32)])
@pytest.mark.parametrize(("who", "kind"), [("alice", Late), ("alice", Mean), ("bob", Mean)])
def test_who_cheats_gains_nothing(play: Play, who: str, kind: type[Swap], shaken: int | None) -> None:
    stays = "bob" if who == "alice" else "alice"
    play.run({who: play.person(who, kind), stays: play.person(stays)}, shaken)
    assert play.changes()[stays] in (DONE[stays], NOTHING[stays])


class Flooder(Swap):
    """Follows each of its steps with more payments of nothing to both deposits than a page of a history has."""

    def act(self) -> str:
        said = super().act()
        if said in ("paying", "taking"):
            for deposit in (self._first, self._second):
                for _ in range(swap.PAGE + 1):
                    deposit._node.wallet(3).send(deposit.address, 0, fee=200)
        return said


@pytest.mark.parametrize("who", ["alice", "bob"])
def test_a_flood_hides_nothing(play: Play, monkeypatch: pytest.MonkeyPatch, who: str) -> None:
    monkeypatch.setattr(swap, "PAGE", 3)
    stays = "bob" if who == "alice" else "alice"
    play.run({who: play.person(who, Flooder), stays: play.person(stays)})
    assert play.changes() == DONE


class Burner(Swap):
    """Alice as a miner, who takes Bob's deposit as the fee of a payment from the deposit to itself."""

    def act(self) -> str:
        self._second.look()
        if not self._second.is_full:
            return "waiting" if self._second.taken(0) else super().act()
        node, condition = self._second._node, self._second.condition
        way = next(number for number, way in enumerate(condition.ways) if way.digest)
        payment, secret = Payment(condition.account, 0, COINS_2), secret_of(ALICE, BOB.public_key)
        transfer = sign_shared_transfer([ALICE], node.spec.genesis_hash, 0, payment, condition, way, secret)
        node.mine(txs=[transfer.raw.hex()])
        return "taking"


def test_a_secret_in_a_payment_to_the_deposit_itself_is_seen(play: Play) -> None:
    play.run({"alice": play.person("alice", Burner), "bob": play.person("bob")})
    assert play.changes()["bob"] == DONE["bob"]


def test_alice_goes_on_until_the_own_taking_is_mined(play: Play) -> None:
    """Bob sees the secret in the mempool and takes first. That is no reason for Alice to stop raising the fee."""
    alice, bob = play.person("alice"), play.person("bob")
    while alice.act() != "taking":
        bob.act()
        play.tick(0)
    assert bob.act() == "taking"
    play.node_1.mine(DEPTH)
    assert alice.act() == "taking"


def test_bob_takes_the_deposit_back_even_if_alice_was_first(play: Play) -> None:
    alice, bob = play.person("alice"), play.person("bob")
    alice.act()
    while bob.act() != "paying":
        play.tick(0)
    play.run({})
    play.run({"alice": alice})
    play.run({"bob": bob})
    assert play.changes() == NOTHING


OTHER = dev_key(3).public_key
UNFAIR: dict[str, tuple[str, Callable[[Terms], dict[str, Any]], str]] = {
    "locks in the wrong order": ("bob", lambda terms: {"until_2": terms.until_1 + 1}, "two windows after"),
    "locks too close": ("bob", lambda terms: {"until_2": terms.until_1 - terms.window_s}, "two windows after"),
    "a short window": ("bob", lambda terms: {"window_s": 1, "until_2": terms.until_1 - 2}, "window_s must be"),
    "no confirmations": ("bob", lambda terms: {"confirmations": 0}, "confirmations must be"),
    "locked for decades": ("bob", lambda terms: {"until_1": 2**32 - 1, "until_2": 4 * 10**9}, "could be locked"),
    "a refund to somebody else": ("bob", lambda terms: {"bob": OTHER}, "neither Alice's nor Bob's"),
    "too little to take": ("bob", lambda terms: {"amount_1": 1_000}, "both amounts"),
    "a secret that Bob knows": ("alice", lambda terms: {"digest": sha256(bytes(32)).digest()}, "not that of our"),
    "Alice locked for decades": ("alice", lambda terms: {"until_1": 2**32 - 1}, "could be locked"),
}


@pytest.mark.parametrize("case", UNFAIR)
def test_unfair_terms_are_refused(play: Play, case: str) -> None:
    who, change, why = UNFAIR[case]
    play.terms = replace(play.terms, **change(play.terms))
    if who == "bob":
        play.node_1.wallet(1).send(play.person("alice")._first.address, play.terms.amount_1)
        play.node_1.mine(DEPTH)
    honest = play.person(who)
    assert honest.act() == "done"
    assert why in str(honest.refusal)
    assert [net[0].call("getrawmempool") for net in play.nets] == [[], []]


def test_a_secret_is_used_once(play: Play) -> None:
    assert play.person("alice").act() == "paying"
    play.tick(0)
    play.terms = replace(play.terms, until_1=play.terms.until_1 + 1)
    again = play.person("alice")
    assert (again.act(), "another swap" in str(again.refusal)) == ("done", True)


def test_terms_with_a_repeated_key_are_refused(tmp_path: Path) -> None:
    (tmp_path / "terms.json").write_text('{"amount_1": 500000000, "amount_1": 5}')
    with pytest.raises(ValueError, match="'amount_1' appears twice"):
        read_terms(tmp_path / "terms.json")
