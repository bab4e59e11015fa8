"""Many hostile peers at once. They request without reading, leave frames unfinished, and reconnect."""

from __future__ import annotations

import socket
from contextlib import ExitStack, suppress

import pytest

from pychain.testing.chainspec.forge import forge, genesis
from tests.daemon.process import Daemon
from tests.integration.adversary.victim import NETWORK, Victim
from tests.support.puppet import BLOCK, NO_STOP, frame, message

CROWD = 117
"""The number of inbound slots."""


def address(victim: Victim) -> tuple[str, int]:
    host, _, port = victim.daemon.p2p.rpartition(":")
    return host, int(port)


@pytest.mark.wide
def test_node_survives_peers_that_request_blocks_and_never_read(victim: Victim) -> None:
    asked = [block.hash for block in victim.blocks]
    with ExitStack() as stack:
        for _ in range(CROWD):
            stack.enter_context(victim.stranger()).say("want", BLOCK, asked)
        victim.check()


@pytest.mark.wide
def test_node_survives_repeated_requests_for_one_block(victim: Victim) -> None:
    with ExitStack() as stack:
        for _ in range(8):
            greedy = stack.enter_context(victim.stranger())
            greedy.say("want", BLOCK, [victim.blocks[0].hash] * 64)
            for _ in range(64):
                greedy.say("want", BLOCK, [victim.blocks[0].hash])
        victim.check()


def test_node_survives_a_flood_of_header_requests(victim: Victim) -> None:
    with ExitStack() as stack:
        for _ in range(20):
            curious = stack.enter_context(victim.stranger())
            for _ in range(1000):
                with suppress(ConnectionError):
                    curious.say("get_headers", [genesis(NETWORK).hash] * 101, NO_STOP)
        victim.check()


def test_node_survives_unfinished_large_frames(victim: Victim) -> None:
    with ExitStack() as stack:
        for _ in range(CROWD):
            slow = stack.enter_context(victim.stranger())
            with suppress(ConnectionError):
                slow.send((327_680).to_bytes(4, "big") + bytes(327_000))
        victim.check()


def test_node_survives_unsolicited_large_blocks(victim: Victim) -> None:
    with ExitStack() as stack:
        for _ in range(20):
            with suppress(ConnectionError):
                stack.enter_context(victim.stranger()).say("block", victim.blocks[0].raw)
        victim.check()


def test_node_survives_a_flood_of_orphan_blocks(victim: Victim) -> None:
    """Each of 20 peers sends 40 blocks of the largest size allowed without a request, 250 MB in all."""
    orphan = forge(NETWORK, "orphan", forge(NETWORK, "unknown", genesis(NETWORK)))
    body = orphan.raw + bytes(300_000)
    with ExitStack() as stack:
        strangers = [stack.enter_context(victim.stranger()) for _ in range(20)]
        for stranger in strangers:
            with suppress(ConnectionError):
                for _ in range(40):
                    stranger.say("block", body)
        victim.check()


@pytest.mark.wide
def test_node_survives_hundreds_of_unfinished_handshakes(victim: Victim) -> None:
    with ExitStack() as stack:
        for number in range(800):
            half_open = stack.enter_context(socket.create_connection(address(victim), 60))
            with suppress(ConnectionError):
                half_open.sendall(b"\x00\x20" + bytes(16) if number % 2 else b"")
            if number % 400 == 399:
                victim.check()


def test_node_survives_rapid_connects_and_disconnects(victim: Victim, tmp_path_factory: pytest.TempPathFactory) -> None:
    """The node's own outbound connection succeeds meanwhile."""
    directory = tmp_path_factory.mktemp("friend")
    network = victim.daemon.datadir.parent / "besieged.toml"
    with Daemon(directory / "friend", network=str(network)).wait_ready() as friend:
        victim.daemon.rpc("addnode", friend.p2p, "add")
        for number in range(400):
            with suppress(ConnectionError), socket.create_connection(address(victim), 60) as visitor:
                visitor.sendall(b"GET / HTTP/1.1\r\n\r\n" if number % 2 else b"\x00")
        victim.check()
        victim.daemon.until(lambda: friend.height == victim.daemon.height)


def test_node_survives_a_flood_of_unknown_message_types(victim: Victim) -> None:
    many = frame(b"\x7f\x90") * 10_000
    with ExitStack() as stack:
        for _ in range(10):
            stranger = stack.enter_context(victim.stranger())
            with suppress(ConnectionError):
                for _ in range(10):
                    stranger.send(many)
        victim.check()


def test_tampered_ciphertext_closes_the_connection_without_a_ban(victim: Victim) -> None:
    """Nobody is banned, because a third party on the path may have changed the bytes."""
    for kind in ("repeated", "reordered", "changed"):
        with victim.stranger() as stranger:
            first, second = (stranger.sealed(message("ping", number)) for number in range(2))
            match kind:
                case "repeated":
                    stranger.socket.sendall(first + first)
                case "reordered":
                    stranger.socket.sendall(second + first)
                case _:
                    stranger.socket.sendall(first[:-1] + bytes([first[-1] ^ 1]))
            assert [said.fields for said in stranger.messages() if said.name == "pong"] in ([], [[0]])
    assert victim.daemon.rpc("listbanned") == []
    victim.check()
