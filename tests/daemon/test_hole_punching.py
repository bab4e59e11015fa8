"""Peers behind two routers that let nobody in: through a relay they agree to dial each other, and that works."""

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from pychain.chain.spec import packaged_spec
from pychain.p2p.libp2p_channel import PROTOCOL
from tests.daemon.process import Daemon
from tests.libp2p.foreign import GO, JS, Foreign
from tests.support import nat
from tests.support.nat import PORT
from tests.support.programs import INSTALL_TIMEOUT_S
from tests.support.puppet import hello

LISTENS = r"peers connect to (\S+)"
THROUGH = r"through a relay: (\S+)"

pytestmark = [pytest.mark.timeout(INSTALL_TIMEOUT_S), pytest.mark.needs("ip", "nft")]

Places = tuple[nat.NatHost, nat.NatHost, nat.NatHost]


@pytest.fixture(scope="module")
def places() -> Iterator[Places]:
    with nat.internet() as made:
        yield made.public(), made.behind(), made.behind()


def node(place: nat.NatHost, directory: Path, **flags: object) -> Daemon:
    listen = [place.address]
    return Daemon(directory / place.name, inside=place.inside, network="dev", listen=listen, p2p_port=PORT, **flags)


def told(daemon: Daemon, pattern: str) -> str:
    """What the node's log tells, once it does."""
    daemon.until(lambda: re.search(pattern, daemon.log) is not None)
    found = re.search(pattern, daemon.log)
    assert found is not None
    return found[1]


def connects(source: nat.NatHost, host: str) -> bool:
    """Whether a plain connection succeeds."""
    attempt = f"import socket; socket.create_connection(({host!r}, {PORT}), 1)"
    return (
        subprocess.run([*source.inside, sys.executable, "-c", attempt], capture_output=True, check=False).returncode
        == 0
    )


@pytest.mark.foreign
def test_two_nodes_behind_routers_become_peers(places: Places, tmp_path: Path) -> None:
    public, home, other = places
    with node(public, tmp_path, relay_server=True).wait_ready() as relay:
        address = told(relay, LISTENS)
        with node(home, tmp_path, relay=[address]) as target, node(other, tmp_path).wait_ready() as caller:
            through = told(target, THROUGH)
            assert connects(public, public.address)
            assert not connects(public, home.outer)
            command = [sys.executable, "-m", "pychain", "peers", "add", through, "--datadir", str(caller.datadir)]
            subprocess.run([*other.inside, *command], check=True, capture_output=True)
            peer = told(caller, r"connected to (\S+)/p2p/" + through.rpartition("/")[2])
            assert peer == f"/ip4/{home.outer}/tcp/{PORT}"


@pytest.mark.long
@pytest.mark.needs(*GO.needs)
@pytest.mark.parametrize("version", [1, 2])
def test_a_node_finds_out_whether_it_can_be_dialled(places: Places, tmp_path: Path, version: int) -> None:
    """It asks thrice, which takes over a minute."""
    public, home, _ = places
    options = ["relay", "public", f"listen=/ip4/{public.address}/tcp/4001", *(["autonat2"] if version == 2 else [])]
    with (
        GO.start(*options, inside=public.inside) as server,
        node(home, tmp_path, bootstrap=[server.address]) as hidden,
        node(public, tmp_path, bootstrap=[server.address]) as open_node,
    ):
        assert told(hidden, "(others cannot) connect to this node")
        assert told(hidden, "through a relay: (.*)").startswith(server.address)
        assert told(open_node, "(others can) connect to this node")


@pytest.mark.foreign
@pytest.mark.needs(*GO.needs)
def test_a_go_program_becomes_a_peer_by_a_go_relay(places: Places, tmp_path: Path) -> None:
    public, home, other = places
    listen = f"listen=/ip4/{{}}/tcp/{PORT}"
    with (
        GO.start("relay", "public", listen.format(public.address), inside=public.inside) as relay,
        node(home, tmp_path, relay=[relay.address]) as target,
        GO.start("punch", listen.format(other.address), inside=other.inside) as caller,
    ):
        caller.ask("dialled", "dial", told(target, THROUGH))
        assert caller.ask("direct", "direct") == [f"/ip4/{home.outer}/tcp/{PORT}"]
        becomes_a_peer(caller)


@pytest.mark.foreign
@pytest.mark.needs(*JS.needs)
def test_a_public_program_is_called_back(places: Places, tmp_path: Path) -> None:
    """js-libp2p cannot punch holes over TCP, and need not where it can be dialled."""
    public, home, _ = places
    with (
        node(public, tmp_path, relay_server=True).wait_ready() as relay,
        node(home, tmp_path, relay=[told(relay, LISTENS)]) as target,
        JS.start(f"listen=/ip4/{public.address}/tcp/4001", inside=public.inside) as caller,
    ):
        caller.ask("dialled", "dial", told(target, THROUGH))
        caller.ask("direct", "direct")
        becomes_a_peer(caller)


def becomes_a_peer(program: Foreign) -> None:
    """It opens the stream of the peer protocol, and gets the node's hello."""
    genesis = packaged_spec("dev").genesis_hash
    (answer,) = program.ask("exchanged", "exchange", PROTOCOL, hello(genesis).hex(), 60)
    assert genesis.hex() in answer
