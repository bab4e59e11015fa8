"""Three members use a shared account in random order, with copies of the files and with repeats."""

from __future__ import annotations

import json
import re
from collections import Counter
from pathlib import Path
from random import Random
from typing import Any

import pytest

from pychain.chain.address import encode_address
from pychain.wallet.keys import PrivateKey
from tests.cli.members import Member
from tests.cli.payer import PASSWORD, SPEC, fund, mine
from tests.cli.run import Result
from tests.daemon.process import Daemon

STEPS = 130
COINS = 1_000
PAYMENT = ("sender", "sequence", "recipient", "amount", "fee")


class Team:
    """The members, and a model of what their commands have reported. Each payment has a recipient of its own."""

    def __init__(self, members: list[Member], node: Daemon, seed: int) -> None:
        self.members, self.node, self.random = members, node, Random(seed)
        self.needed = 1 + seed % 3
        self.address = ""
        self.seen: dict[Member, set[str]] = {}
        """The confirmations that each member who has the account has been shown."""
        self.payees: list[str] = []
        self.sent: dict[str, dict[str, Any]] = {}
        """The payments that were reported as sent and not as replaced, by txid."""
        self.copies = 0

    def documents(self, member: Member, kind: str) -> dict[str, Any]:
        found = {path.name: json.loads(path.read_text()) for path in sorted(member.folder.glob("*.json"))}
        return {name: document for name, document in found.items() if document["format"] == f"pychain-{kind}"}

    def signatures(self) -> set[tuple[Any, ...]]:
        """Every confirmation and signature, with the member who holds it and what it is for."""
        held: set[tuple[Any, ...]] = set()
        for member in self.members:
            for name, document in self.documents(member, "shared-account").items():
                held |= {(member, name, key) for key, signature in document["members"].items() if signature}
            # A corrected payment renames the older file, so the name of a transfer's file may change.
            for document in self.documents(member, "transfer").values():
                held |= {(member, key, *map(document.get, PAYMENT)) for key in document["signatures"]}
        return held

    def step(self) -> None:
        actions = {self.create: 1, self.copy: 5, self.confirm: 2, self.draft: 2, self.sign: 5, self.broadcast: 4}
        [action] = self.random.choices([*actions, self.bump, self.mine], [*actions.values(), 1, 0.5])
        before = self.signatures()
        action(self.random.choice(self.members))
        assert before <= self.signatures(), f"{action.__name__} lost a signature"

    def create(self, member: Member) -> None:
        addresses = self.random.sample([each.address for each in self.members], 3)
        self.joined(member, member.json("shared", "create", "pot", "--of", self.needed, *addresses), set())

    def confirm(self, member: Member) -> None:
        if files := self.documents(member, "shared-account"):
            name = self.random.choice([*files])
            self.joined(member, member.json("shared", "add", name), self.confirmed(files[name]))

    def confirmed(self, document: dict[str, Any]) -> set[str]:
        return {encode_address(SPEC.hrp, bytes.fromhex(key)) for key, signed in document["members"].items() if signed}

    def joined(self, member: Member, result: dict[str, Any], shown: set[str]) -> None:
        if not self.address:
            self.address = result["address"]
            fund(self.node, self.address, COINS)
        assert result["address"] == self.address
        self.seen[member] = self.seen.get(member, set()) | shown | {member.address}
        assert self.confirmed(self.documents(member, "shared-account")[result["file"]]) >= self.seen[member]
        self.seen[member] = self.confirmed(self.documents(member, "shared-account")[result["file"]])
        assert member.json("shared", "show", "pot")["agreed"] == (len(self.seen[member]) == 3)

    def copy(self, member: Member) -> None:
        sender = self.random.choice([each for each in self.members if each is not member])
        for names in ([*self.documents(sender, "shared-account")], self.live(sender)):
            if names:
                member.receive(sender, self.pick(names), self.fresh())

    def pick(self, names: list[str]) -> str:
        return names[0] if self.random.random() < 0.7 else self.random.choice(names)

    def fresh(self) -> str:
        self.copies += 1
        return f"copy-{self.copies:03}.json"

    def live(self, member: Member) -> list[str]:
        """The member's payments whose sequence is not mined yet, those with the most signatures first."""
        mined = self.node.rpc("getaccount", self.address)["next_sequence"] if self.address else 0
        files = {name: each for name, each in self.documents(member, "transfer").items() if each["sequence"] >= mined}
        return sorted(files, key=lambda name: (-len(files[name]["signatures"]), -files[name]["sequence"]))

    def draft(self, member: Member) -> None:
        if member in self.seen:
            self.payees.append(encode_address(SPEC.hrp, PrivateKey(self.random.randbytes(32)).public_key))
            fee = f"0.000{self.random.randint(1, 9)}"
            offline = ["--offline"] * self.random.randint(0, 1)
            result = member("send", self.payees[-1], 1, "--account", "pot", "--fee", fee, *offline, "--json")
            assert result.code == 0, result.err
            self.reported(result)

    def some_copies(self, member: Member) -> tuple[list[str], set[str]]:
        """Some of the member's copies of one payment, and the keys that have signed any of them."""
        files = self.documents(member, "transfer")
        if not files:
            return [], set()
        first = self.pick((self.random.random() < 0.9 and self.live(member)) or [*files])
        same = [name for name in files if all(files[name][key] == files[first][key] for key in PAYMENT)]
        chosen = self.random.sample(same, self.random.choice([1, len(same)]))
        return chosen, {key for name in chosen for key in files[name]["signatures"]}

    def sign(self, member: Member) -> None:
        files, signers = self.some_copies(member)
        if files:
            result = member("sign", *files, "--yes")
            assert result.code == 0 or re.search("signed already|all required signatures", result.err), result.err
            after = set(self.documents(member, "transfer")[files[0]]["signatures"])
            assert after >= signers
            own = self.node.rpc("validateaddress", member.address)["public_key"]
            assert own in after or len(after) >= self.needed

    def broadcast(self, member: Member) -> None:
        files, signers = self.some_copies(member)
        if files:
            result = member("broadcast", *files, "--json")
            assert ("must sign" in result.err) == (len(signers) < self.needed), result.err
            self.reported(result)

    def bump(self, member: Member) -> None:
        if member in self.seen and (pending := self.node.rpc("getaccountpending", self.address)):
            txid = self.random.choice(pending)["txid"]
            result = member("bump", txid, "--json")
            assert result.code == 0, result.err
            if "replaces" in result.json:
                del self.sent[txid]
            self.reported(result)

    def mine(self, member: Member) -> None:
        mine(self.node)

    def reported(self, result: Result) -> None:
        if result.code != 0 or "file" in result.json:
            return
        for txid in re.findall(r"warning: this replaces the pending payment (\w+)", result.err):
            del self.sent[txid]
        self.sent[result.json["txid"]] = result.json

    def empty_the_account(self) -> None:
        """Empties the account, to show that signatures on separate copies of one payment can be merged."""
        first = self.members[0]
        self.create(first)
        first.json("send", first.address, "all", "--account", "pot", "--offline", "--output", "last.json")
        copies = []
        for other in self.members[1 : self.needed]:
            other.json("sign", other.receive(first, "last.json"), "--yes")
            copies.append(first.receive(other, "last.json", self.fresh()))
        first.json("broadcast", "last.json", *copies)
        mine(self.node)


@pytest.mark.parametrize("seed", [*range(3), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(3, 60))])
def test_random_member_actions_lose_no_signature_or_payment(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, node: Daemon, tmp_path: Path, seed: int
) -> None:
    monkeypatch.setenv("PYCHAIN_PASSWORD", PASSWORD)
    team = Team([Member(capsys, tmp_path / name, node) for name in ("alice", "bob", "carol")], node, seed)
    for _ in range(STEPS):
        team.step()
    mine(node)
    made = Counter(payment["to"] for payment in team.sent.values())
    assert made or seed >= 3, "the default seeds send something"
    assert set(made.values()) <= {1}
    assert {payee: node.rpc("getaccount", payee)["balance"] for payee in team.payees} == {
        payee: made[payee] * 10**8 for payee in team.payees
    }
    team.empty_the_account()
    assert node.rpc("getaccount", team.address)["balance"] == 0
