"""Real nodes serve the next test although a program knows them, and that program reaches them in no way."""

import json
import re
import socket
from base64 import b64encode
from collections.abc import Iterator
from contextlib import ExitStack, closing, suppress
from http import HTTPStatus
from http.client import HTTPConnection
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from pychain.api.names import all_methods
from pychain.client import BlockingClient, ClientError
from pychain.daemon.handover import HANDOVER_PATH
from pychain.devnet.ports import Ports
from pychain.testing import Network, Node, RpcError
from pychain.testing.real import ADDRESS_METHODS
from pychain.testing.session import Session
from tests.daemon.process import Daemon

TIMEOUT_S = 60


@pytest.fixture(scope="module")
def session() -> Iterator[Session]:
    with closing(Session()) as pool:
        yield pool


def read_pids(net: Network) -> list[int]:
    """Returns the ids of the nodes' processes, without a call that would show their addresses."""
    return [own.process.identity.pid for own in net._runtime._devnet.nodes[: len(net)]]


def post(url: str, login: str, path: str = "/rpc", body: object = None) -> int:
    """Send a request, by default a call, and return its status. All requests have the same Host."""
    headers = {"Authorization": f"Basic {b64encode(login.encode()).decode()}", "Content-Type": "application/json"}
    with closing(HTTPConnection(urlsplit(url).netloc, timeout=TIMEOUT_S)) as connection:
        connection.request(
            "POST", path, json.dumps(body or {"id": 1, "method": "uptime"}), headers | {"Host": "localhost"}
        )
        return connection.getresponse().status


def dial(address: str) -> socket.socket:
    return socket.create_connection(("127.0.0.1", int(address.rpartition(":")[2])), TIMEOUT_S)


def assert_refused(*addresses: str) -> None:
    for address in addresses:
        with pytest.raises(ConnectionRefusedError):
            dial(address).close()


def read_until_end(connection: socket.socket) -> bytes:
    data = b""
    with suppress(ConnectionResetError):
        while more := connection.recv(65_536):
            data += more
    return data


def read_peer_address(node: Node) -> str:
    (own,) = node.call("getnetworkinfo")["localaddresses"]
    return f"{own['address']}:{own['port']}"


def test_reused_nodes_have_another_url_login_and_cookie(session: Session) -> None:
    with session.network(2) as used:
        pids, urls, login = read_pids(used), [node.url for node in used], used[0].login
        cookie = (used._runtime._devnet.nodes[0].process.datadir / ".cookie").read_text()
        assert [post(urls[0], each) for each in (login, cookie)] == [HTTPStatus.OK] * 2
        used[0].mine()

    with session.network(2) as net:
        assert (read_pids(net), net[0].tip.height, used[0].login) == (pids, 0, login)
        assert_refused(*urls)
        assert [post(net[0].url, each) for each in (login, cookie)] == [HTTPStatus.UNAUTHORIZED] * 2
        assert [post(node.url, net[0].login) for node in net] == [HTTPStatus.OK] * 2
        assert net[0].url in net[0].wait_log("explorer and API")
        net[0].mine()
        net.wait_converged()


def test_kept_connections_end_before_the_next_test(session: Session) -> None:
    with ExitStack() as stack:
        with session.network(1) as used:
            pids = read_pids(used)
            idle, unfinished, stream = [stack.enter_context(dial(used[0].url)) for _ in range(3)]
            peer = stack.enter_context(dial(read_peer_address(used[0])))  # it has not begun its handshake
            unfinished.sendall(b"GET /api/v1/status HTTP/1.1\r\nHost: localhost\r\n")
            stream.sendall(b"GET /api/v1/events HTTP/1.1\r\nHost: localhost\r\n\r\n")
            assert stream.recv(4_096).startswith(b"HTTP/1.1 200")

        with session.network(1) as net:
            (block_hash,) = net[0].mine()

            assert read_pids(net) == pids
            for connection in (idle, unfinished, stream, peer):
                assert block_hash.encode() not in read_until_end(connection)


@pytest.mark.parametrize("is_restarted", [False, pytest.param(True, marks=pytest.mark.wide)])
def test_stratum_miner_does_not_reach_the_next_test(session: Session, is_restarted: bool) -> None:
    def log_in(address: str, node: Node) -> socket.socket:
        miner = dial(address)
        for method, params in (("mining.subscribe", []), ("mining.authorize", [node.wallet(0).address, ""])):
            miner.sendall(json.dumps({"id": 1, "method": method, "params": params}).encode() + b"\n")
        with miner.makefile("rb") as lines:
            assert any(b"mining.notify" in line for line in lines)
        return miner

    used = session.network(1)
    address = used[0].call("getstratuminfo")["listening"]  # the test reads no URL
    if is_restarted:
        used[0].restart()
    with log_in(address, used[0]) as miner:
        used.close()
        with session.network(1) as net:
            read_until_end(miner)
            assert_refused(address)
            stratum = net[0].call("getstratuminfo")
            assert (stratum["workers"], stratum["connections"]) == ([], [])
            log_in(stratum["listening"], net[0]).close()


def test_peer_addresses_of_an_earlier_test_lead_nowhere(session: Session) -> None:
    with session.network(2) as used:
        pids = read_pids(used)
        addresses = [*map(read_peer_address, used), used[1].call("getaddednodeinfo")[0]["addednode"]]

    with session.network(2) as net:
        assert read_pids(net) == pids
        assert_refused(*addresses)
        assert net[0].call("getpeerinfo")[0]["listens_on"] == read_peer_address(net[1])


@pytest.mark.parametrize("source", ["node.log", "node.wait_log('data directory')"])
def test_command_with_a_data_directory_does_not_reach_the_next_test(session: Session, source: str) -> None:
    with session.network(1) as used:
        (datadir,) = set(re.findall(r"/\S+/node0", eval(source, {"node": used[0]})))
        with BlockingClient.connect(datadir=datadir) as client:
            assert client.call("getblockcount") == 0

    with session.network(1), pytest.raises(ClientError), BlockingClient.connect(datadir=datadir) as client:
        client.call("getblockcount")


def test_spare_node_gets_the_new_login_when_a_test_needs_it(session: Session) -> None:
    session.network(2).close()
    with session.network(1) as used:
        assert used[0].url

    with session.network(1) as net:
        spare = net.add_node()
        net.connect(0, spare)

        assert [post(spare.url, login) for login in (used[0].login, net[0].login)] == [401, 200]


@pytest.mark.wide
@pytest.mark.parametrize("end", ["node.kill()", "node.pause()", "node.restart()", "node.call('stop')"])
def test_node_that_cannot_be_handed_over_starts_on_other_ports(session: Session, end: str) -> None:
    with session.network(2) as used:
        pids, addresses = read_pids(used), [used[0].url, read_peer_address(used[0])]
        used[0].mine()
        exec(end, {"node": used[0]})

    with session.network(2) as net:
        assert [new == old for new, old in zip(read_pids(net), pids, strict=True)] == [False, True]
        assert_refused(*addresses)
        assert [(node.tip.height, post(node.url, node.login)) for node in net] == [(0, 200)] * 2


@pytest.mark.wide
@pytest.mark.parametrize("settings", [{}, {"min_relay_fee": 7}])
def test_new_url_and_login_survive_a_restart(session: Session, settings: dict[str, int]) -> None:
    with session.network(1) as used:
        assert used[0].url

    with session.network(1) as net:
        url, login = net[0].url, net[0].login
        net[0].restart(**settings)

        assert [post(url, each) for each in (used[0].login, login)] == [401, 200]


def test_each_method_that_shows_a_port_is_known(session: Session) -> None:
    reads = [name for name, method in all_methods().items() if method.read_only and not method.waits]
    showing = set()
    with session.network(2) as net:
        for name in {*reads} - {"help", "rpc.discover"}:
            with suppress(RpcError):  # it needs parameters, such as a block's hash
                showing |= {name for node in net if "127.0.0.1" in json.dumps(node.call(name))}

    assert showing | {"getnodeaddresses"} == ADDRESS_METHODS  # a node may not know an address yet


def test_bad_request_changes_nothing(session: Session) -> None:
    with session.network(1) as (node,):
        taken = urlsplit(node.url).port
        for body in ({"ports": [0, 0]}, {"ports": [0, 0, taken], "password": "new"}):
            assert post(node.url, node.login, HANDOVER_PATH, body) == HTTPStatus.BAD_REQUEST
        assert post(node.url, "a:b", HANDOVER_PATH, {"ports": [0, 0, 0], "password": "new"}) == HTTPStatus.UNAUTHORIZED
        assert post(node.url, node.login) == HTTPStatus.OK


def test_other_nodes_do_not_serve_the_request(tmp_path: Path) -> None:
    with Daemon(tmp_path / "node", stratum_port=0).wait_ready() as node:
        url, cookie = node.ready["api"], (node.datadir / ".cookie").read_text()
        assert post(url, cookie, HANDOVER_PATH, {"ports": [0, 0, 0], "password": "new"}) == HTTPStatus.NOT_FOUND


@pytest.mark.linux("holding a port for another process")
def test_renewed_ports_avoid_those_of_earlier_tests() -> None:
    with closing(Ports()) as ports:
        seen = [*ports.of(0), *[port for _ in range(300) for port in ports.renew(0)]]

    assert len(set(seen)) == len(seen)
