"""A real node of a closed network, and programs written from docs/wire.md that connect to it."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from nacl.signing import SigningKey

from pychain.chain.address import encode_address
from pychain.chain.spec import packaged_text, parse_spec
from pychain.daemon.closed.files import read_manifest
from pychain.testing.closed import Administrator
from tests.daemon.process import TIMEOUT_S, Daemon, RpcFailedError
from tests.support import membership, puppet
from tests.support.membership import Card, flip
from tests.support.wire_client import WireClient

TEXT = packaged_text("dev").replace('name = "dev"', 'name = "office"').replace("[node]", "[node]\nplain = true")
SPEC = parse_spec(TEXT)
GENESIS = SPEC.genesis_hash
ADMIN = Administrator(SPEC, TEXT, seed=1)
SEED = ADMIN.key.seed
ANNA = Card.issue(SEED, GENESIS, "anna")
IDENTITY = SigningKey(b"k" * 32)
PUBLIC = IDENTITY.verify_key.encode()
NEWEST = 2**62


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Daemon]:
    datadir = tmp_path_factory.mktemp("closed") / "node"
    ADMIN.write_directory(datadir, 0)
    with Daemon(datadir).wait_ready() as daemon:
        yield daemon


def serial(node: Daemon) -> int:
    number: int = node.rpc("getnetworkinfo")["manifest_serial"]
    return number


def connect(node: Daemon, name: str, its_serial: int = NEWEST) -> WireClient:
    """Connect as a member with a new identity, and read the node's hello."""
    key = SigningKey.generate()
    member = Card.issue(SEED, GENESIS, name).member(key.verify_key.encode(), its_serial)
    peer = WireClient(node.p2p, key)
    peer.send(puppet.hello(GENESIS, named={"member": member}))
    assert peer.receive().name == "hello"
    return peer


def signed(number: int, revoked: tuple[str, ...] = (), text: str = TEXT, *further: object) -> tuple[bytes, bytes]:
    return membership.manifest(SEED, GENESIS, number, text, revoked, *further)


NOT_MEMBERS: dict[str, Any] = {
    "missing": None,
    "no array": "anna",
    "too short": ANNA.member(PUBLIC)[:4],
    "name in binary": [b"anna", *ANNA.member(PUBLIC)[1:]],
    "negative serial": ANNA.member(PUBLIC, -1),
    "another name": ANNA._replace(name="ben").member(PUBLIC),
    "another identity": ANNA.member(b"o" * 32),
    "another network key": Card.issue(b"o" * 32, GENESIS, "anna").member(PUBLIC),
    "another chain": Card.issue(SEED, bytes(32), "anna").member(PUBLIC),
}


@pytest.mark.parametrize("case", NOT_MEMBERS)
@pytest.mark.parametrize("genesis", [GENESIS, bytes(32)], ids=["same genesis", "other genesis"])
def test_non_member_receives_only_a_not_member_goodbye(node: Daemon, case: str, genesis: bytes) -> None:
    named = {} if NOT_MEMBERS[case] is None else {"member": NOT_MEMBERS[case]}
    with WireClient(node.p2p, IDENTITY) as non_member:
        non_member.send(puppet.hello(genesis, work=puppet.MOST_WORK, named=named))
        (said,) = non_member.messages()
    assert (said.name, said.fields[0]) == ("goodbye", "not_member")
    assert not any(secret in said.fields[1] for secret in ("office", GENESIS[::-1].hex()[:8], "admin"))
    assert node.rpc("listbanned") == []


def test_reflected_proof_is_refused(node: Daemon) -> None:
    with WireClient(node.p2p, IDENTITY) as member:
        member.send(puppet.hello(GENESIS, named={"member": ANNA.member(PUBLIC)}))
        proof = member.receive().fields[9]["member"]
    assert proof[0] == "admin"
    with WireClient(node.p2p) as non_member:
        non_member.send(puppet.hello(GENESIS, named={"member": proof}))
        assert [said.fields[0] for said in non_member.messages()] == ["not_member"]


def test_plaintext_and_libp2p_are_refused_despite_the_spec(node: Daemon) -> None:
    host, _, port = node.p2p.rpartition(":")
    with socket.create_connection((host, int(port)), TIMEOUT_S) as plain:
        plain.sendall(puppet.hello(GENESIS, named={"member": ANNA.member(PUBLIC)}))
        answer = b"".join(iter(lambda: plain.recv(4096), b""))
    assert answer[4] == puppet.TYPES["goodbye"]
    assert int.from_bytes(answer[:4], "big") == len(answer) - 4
    assert b"not_member" in answer
    with socket.create_connection((host, int(port)), TIMEOUT_S) as libp2p, suppress(ConnectionResetError):
        libp2p.sendall(b"\x13/multistream/1.0.0\n")
        assert libp2p.recv(4096) == b""


def test_outdated_member_gets_the_manifest_directly_after_hello(node: Daemon) -> None:
    with connect(node, "anna", 0) as behind, connect(node, "ben", serial(node)) as current:
        message = read_manifest(node.datadir).message
        assert behind.receive() == ("manifest", [message.body, message.signature])
        assert current.receive().name != "manifest"
        assert {"anna", "ben"} <= {peer.get("member") for peer in node.rpc("getpeerinfo")}


def test_newer_manifest_is_stored_enforced_and_forwarded_unchanged(node: Daemon) -> None:
    number = serial(node) + 1
    new = signed(number, ("carl",), TEXT, {"later": b"x"})
    with connect(node, "anna") as anna, connect(node, "ben") as ben, connect(node, "carl") as carl:
        anna.say("manifest", *new)
        assert ben.until("manifest").fields == [*new]
        last = [said for said in carl.messages() if said.name in ("manifest", "goodbye")]
        assert [said.fields[0] for said in last] == ["revoked"]
    assert read_manifest(node.datadir).serial == serial(node) == number
    with WireClient(node.p2p, IDENTITY) as again:
        again.send(puppet.hello(GENESIS, named={"member": Card.issue(SEED, GENESIS, "carl").member(PUBLIC)}))
        assert [said.fields[0] for said in again.messages()] == ["revoked"]


def test_old_foreign_and_forged_manifests_have_no_effect(node: Daemon) -> None:
    number = serial(node)
    body, signature = signed(number + 1, ("anna",))
    ignored = [
        signed(number - 1),
        signed(number + 1, ("anna",), TEXT.replace('"office"', '"other"')),
        signed(number + 1, ("anna",), packaged_text("test").replace('name = "test"', 'name = "office"')),
    ]
    forged = [(flip(body, 0), signature), (body, flip(signature, 100))]
    for message in forged:
        with connect(node, "anna") as anna:
            for each in ignored:
                anna.say("manifest", *each)
            anna.say("ping", 7)
            assert anna.until("pong").fields == [7]
            anna.say("manifest", *message)
            assert anna.until("goodbye").fields[0] == "protocol_error"
    for message in [*ignored, *forged, signed(number + 1, (), "not a spec"), (body, b"")]:
        with pytest.raises(RpcFailedError, match="manifest"):
            node.rpc("submitmanifest", message[0].hex(), message[1].hex())
    assert serial(node) == number


def test_largest_manifest_is_relayed_and_its_spec_awaits_a_restart(node: Daemon) -> None:
    number = serial(node) + 1
    revoked = read_manifest(node.datadir).all[0].revocation_list
    padding = 256 * 1024 - len(signed(number, revoked, TEXT + "#" * 70_000)[0]) + 70_000
    with connect(node, "anna") as anna:
        body, signature = signed(number, revoked, TEXT + "#" * padding)
        assert node.rpc("submitmanifest", body.hex(), signature.hex()) is None
        assert anna.until("manifest").fields[0] == body
        assert "restart" in node.rpc("getblockchaininfo")["warnings"]
        anna.say("manifest", *signed(number + 1, revoked))
        node.until(lambda: serial(node) == number + 1)
        assert "restart" not in node.rpc("getblockchaininfo")["warnings"]


@pytest.mark.wide
def test_manifest_with_a_newer_spec_revokes_and_allows_a_restart(tmp_path: Path) -> None:
    ADMIN.write_directory(tmp_path / "node", 1)
    with Daemon(tmp_path / "node").wait_ready() as node, connect(node, "anna") as anna:
        anna.say("manifest", *signed(NEWEST, ("anna",), f"later = true\n{TEXT}"))
        assert anna.until("goodbye").fields[0] == "revoked"
    with Daemon(tmp_path / "node").wait_ready() as node:
        assert serial(node) == NEWEST
        assert "update pychain" in node.log


@pytest.mark.wide
def test_unstorable_manifest_stops_the_node_and_fails_the_call(tmp_path: Path) -> None:
    ADMIN.write_directory(tmp_path / "node", 0)
    (tmp_path / "node" / "manifest.json.part").mkdir()
    with Daemon(tmp_path / "node").wait_ready() as node:
        with pytest.raises((RpcFailedError, OSError)):
            node.rpc("submitmanifest", *[each.hex() for each in signed(NEWEST)])
        assert node.wait() == 1
        assert "Traceback" not in node.log


@pytest.mark.wide
@pytest.mark.parametrize("way", ["noise", "plain", "libp2p"])
def test_non_member_with_a_heavier_chain_cannot_move_the_tip(way: str, node: Daemon, tmp_path: Path) -> None:
    (tmp_path / "office.toml").write_text(TEXT)
    assert node.ready is not None
    flags = {"network": str(tmp_path / "office.toml"), "plain": way == "plain"}
    flags |= {"bootstrap": node.ready["multiaddrs"]} if way == "libp2p" else {"connect": [node.p2p]}
    with Daemon(tmp_path / "stranger", **flags).wait_ready() as non_member:
        non_member.rpc("generatetoaddress", 20, encode_address(SPEC.hrp, bytes(range(32))))
        node.until(lambda: "disconnected" in non_member.log)
        refused = f"/tcp/{non_member.p2p.rpartition(':')[2]}/p2p/"
        node.rpc("addnode", non_member.p2p, "onetry")
        node.until(lambda: any(refused in line and "not_member" in line for line in node.log.splitlines()))
        non_member.until(lambda: "not_member" in non_member.rpc("getnetworkinfo")["warnings"])
    assert [tip["height"] for tip in node.rpc("getchaintips")] == [0]
    assert node.rpc("getblockchaininfo")["headers"] == 0
