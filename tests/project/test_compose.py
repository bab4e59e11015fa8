"""The example's Compose file is valid, and its nodes do what the manual says. No container engine is used."""

import base64
import http.client
import json
import re
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from pychain.base.units import COIN
from tests.daemon.process import TIMEOUT_S
from tests.support.compose import Compose
from tests.support.document import Document
from tests.support.nat import internet
from tests.support.waiting import wait_until

yaml = pytest.importorskip("yaml", reason="the Compose file is read with PyYAML, which comes with the extra `test`")

ROOT = Path(__file__).parents[2]
FILE = ROOT / "examples" / "compose.yaml"
SERVICES = yaml.safe_load(FILE.read_text("utf-8"))["services"]
PAGE = Document("operations/README.md")
SECTION = "Three nodes with Compose"
AMOUNT = 5 * COIN
"""What the manual's commands pay."""


@pytest.mark.wide
@pytest.mark.needs("docker-compose")
def test_compose_accepts_the_file() -> None:
    done = subprocess.run(
        ["docker-compose", "--file", FILE, "config"], capture_output=True, text=True, timeout=TIMEOUT_S, check=False
    )
    assert (done.returncode, done.stderr) == (0, "")
    services = yaml.safe_load(done.stdout)["services"]
    contexts = {name: service["build"]["context"] for name, service in services.items()}
    assert contexts == dict.fromkeys(["node1", "node2", "node3"], str(ROOT))


def test_each_node_has_its_own_volume() -> None:
    assert {name: service["volumes"] for name, service in SERVICES.items()} == {
        name: [f"{name}:/data"] for name in SERVICES
    }


def test_only_the_explorer_is_published_and_only_on_loopback() -> None:
    assert [port for service in SERVICES.values() for port in service.get("ports", [])] == ["127.0.0.1:33701:33701"]


@pytest.fixture
def compose(tmp_path: Path) -> Iterator[Compose]:
    with internet() as network, ExitStack() as stack:
        yield Compose(SERVICES, FILE.parent, tmp_path, network, stack)


@pytest.mark.wide
@pytest.mark.linux("network namespaces")
@pytest.mark.needs("ip", "nft")
def test_nodes_mine_take_a_payment_and_outlive_the_first_node(compose: Compose) -> None:
    start, payment = PAGE.block(SECTION, "sh by-hand").split("\n", 1)
    assert start == "docker compose up --build --wait"
    # Compose starts the services in any order. In this one, the names that a node dials do not exist at first.
    for name in ("node3", "node2", "node1"):
        compose.start(name)
        compose.nodes[name].wait_until(compose.containers[name].is_healthy)
    wait_for_full_mesh(compose)

    compose.run_script(payment)
    payee = compose.run_script("pychain wallet address --network dev").strip()
    wait_for_balance(compose, payee, AMOUNT)
    wait_for_new_common_block(compose)
    check_explorer(compose, payee)

    assert compose.stop("node1") == 0
    assert not compose.containers["node1"].is_healthy()
    wait_for_full_mesh(compose)
    wait_for_new_common_block(compose)

    compose.start("node1")
    compose.nodes["node1"].wait_ready()
    wait_for_full_mesh(compose)
    wait_for_new_common_block(compose)


def read_logs(compose: Compose) -> str:
    return "\n".join(f"{name}:\n{node.log}" for name, node in compose.nodes.items())


def wait_for_full_mesh(compose: Compose) -> None:
    """Wait until each running node is connected to all others."""

    def has_all_peers(name: str) -> bool:
        peers = [peer for peer in compose.rpc(name, "getpeerinfo") if peer.get("subver")]
        return len(peers) == len(compose.nodes) - 1

    wait_until(lambda: all(map(has_all_peers, compose.nodes)), lambda: read_logs(compose))


def wait_for_balance(compose: Compose, address: str, amount: int) -> None:
    """Wait until an account has this confirmed balance on each running node."""
    wait_until(
        lambda: all(compose.rpc(name, "getaccount", address)["balance"] == amount for name in compose.nodes),
        lambda: read_logs(compose),
    )


def wait_for_new_common_block(compose: Compose) -> None:
    """Wait until each running node has reached a new height, and check that all have the same block there."""
    height = 1 + max(compose.rpc(name, "getblockcount") for name in compose.nodes)
    wait_until(
        lambda: all(compose.rpc(name, "getblockcount") >= height for name in compose.nodes), lambda: read_logs(compose)
    )
    assert len({compose.rpc(name, "getblockhash", height) for name in compose.nodes}) == 1


def check_explorer(compose: Compose, payee: str) -> None:
    """Use the manual's URL on the host, so that each request passes through the published port."""
    (url,) = re.findall(r"<(http://.*?)>", PAGE.section(SECTION))

    def request(path: str, headers: dict[str, str], body: str | None = None) -> tuple[int, str]:
        with closing(http.client.HTTPConnection(urlsplit(url).netloc, timeout=TIMEOUT_S)) as connection:
            compose.host.call(connection.connect)
            connection.request("GET" if body is None else "POST", path, body, headers)
            response = connection.getresponse()
            return response.status, response.read().decode()

    status, page = request("/", {"Accept": "text/html"})
    assert status == 200
    assert "<html" in page
    account = f"/api/v1/account/{payee}"
    assert json.loads(request(account, {})[1])["balance"] == AMOUNT
    assert request(account, {"Host": "localhost:33701"})[0] == 200
    assert request(account, {"Host": "stranger.example:33701"})[0] == 403

    call = json.dumps({"jsonrpc": "2.0", "id": 1, "method": "getblockcount"})
    headers = {"Content-Type": "application/json"}
    login = base64.b64encode((compose.containers["node1"].volume / ".cookie").read_bytes()).decode()
    assert request("/rpc", headers, call)[0] == 401
    assert request("/rpc", headers | {"Authorization": f"Basic {login}"}, call)[0] == 200

    # The request does not come from the container's loopback, so the development buttons do not work.
    assert request("/dev/key", {"Sec-Fetch-Site": "same-origin"})[0] == 403
