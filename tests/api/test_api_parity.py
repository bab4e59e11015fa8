"""A daemon and a simulated host return the same results for every read.

Both get the same chain of 60 blocks with two forks, and the same transfers, through the same calls in the same order.
Then every read-only method and every resource is called on both. Add each new one to the tables below.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from functools import partial
from typing import Any

import pytest

from pychain.api.errors import RpcError
from pychain.api.methods.control import GROUPS
from pychain.api.route_table import RESOURCES
from pychain.sim.host import Host
from pychain.wallet.keys import dev_key
from pychain.wallet.payment import Payment, sign_transfer
from tests.api.node import SPEC, ApiError, ApiNode, address
from tests.api.simulated import START, simulated
from tests.api.web import EventSource, get

HEIGHT = 60
SPACING_S = 10
STALE_BRANCH, DISCONNECTED_BRANCH = 20, 40
"""The heights of the two forks: a branch that was never active, and a branch that a reorganisation disconnected."""

MUTATING = {
    "submitheader",
    "submitmanifest",
    "pruneblockchain",
    "preciousblock",
    "clearbanned",
    "ping",
    "invalidateblock",
    "reconsiderblock",
    "sendrawtransaction",
    "sendnewtransaction",
    "sendnewtransactions",
    "setmining",
    "submitblock",
    "generatetoaddress",
    "generateblock",
    "setnetworkactive",
    "addnode",
    "disconnectnode",
    "setban",
    "stop",
    "setmocktime",
    "dev_snapshot",
    "dev_revert",
    "dev_misbehave",
    "dev_shiftclock",
    "dev_reorg",
    "dev_fund",
    "dev_callapp",
    "dev_droptransaction",
    "droptransaction",
}
"""Methods that change a node; all others read."""

MACHINE_DEPENDENT = {
    "uptime": [""],
    "getnettotals": ["timemillis"],
    "getnetworkinfo": ["node_id", "subversion", "localaddresses"],
    "getmininginfo": ["threads"],
    "getblocktemplate": ["coinbasetxn"],
    "/status": ["node_id", "uptime", "development"],
    "/network": ["node_id", "subversion", "localaddresses"],
    "/mining": ["threads"],
}
"""Maps a method or resource to its fields that depend on sockets, threads, the clock or randomness ("" is the whole
result).

Both nodes must return these fields, but the values may differ.
"""


@dataclass
class Inputs:
    """The inputs for both nodes, and the hashes that the tests look up."""

    steps: list[tuple[str, Any]] = field(default_factory=list)
    replaced: str = ""
    """A transfer that was replaced by one with a higher fee."""
    stale: str = ""
    """A block that was never active."""
    disconnected: str = ""
    """A block that was active and then disconnected."""
    mined: str = ""
    """A transaction of the active chain."""
    pending: str = ""
    unsent: str = ""
    """A valid transfer, in hex, that no node has."""


class InputBuilder:
    """Generates the inputs, using a node of its own."""

    def __init__(self) -> None:
        self._host = simulated()
        self.inputs = Inputs()
        self._sequences = [0] * 10
        self._time = START

    def record(self, method: str, param: Any) -> Any:
        self.inputs.steps.append((method, param))
        return self._host.api.call(method, param)

    def pay(self, payer: int, fee: int) -> str:
        raw = self.sign(payer, fee)
        self._sequences[payer] += 1
        return str(self.record("sendrawtransaction", raw))

    def sign(self, payer: int, fee: int, *, replacing: bool = False) -> str:
        """Sign the account's next transfer, or a replacement for its last one."""
        payment = Payment(dev_key(payer + 1).public_key, 1000 + fee, fee, b"for %d" % fee)
        return sign_transfer(dev_key(payer), SPEC.genesis_hash, self._sequences[payer] - replacing, payment).raw.hex()

    def mine(self, count: int) -> list[str]:
        """Mine blocks with the pending transfers on the builder's tip, and return their hashes."""
        hashes = []
        for _ in range(count):
            self._time += SPACING_S
            self.record("setmocktime", self._time)
            (found,) = self._host.api.call("generatetoaddress", 1, address(dev_key(9)))
            self.inputs.steps.append(("submitblock", self._host.api.call("getblock", found, 0)))
            hashes.append(found)
        return hashes

    def branch(self, height: int, count: int) -> list[str]:
        """Mine a competing branch from a height. The branch with the most work is active afterwards."""
        replaced = self._host.api.call("getblockhash", height)
        self._host.api.call("invalidateblock", replaced)
        hashes = self.mine(count)
        self._host.api.call("reconsiderblock", replaced)
        return hashes

    @property
    def height(self) -> int:
        return int(self._host.api.call("getblockcount"))

    def block_at(self, height: int) -> str:
        return str(self._host.api.call("getblockhash", height))


def build_inputs() -> Inputs:
    builder = InputBuilder()
    inputs = builder.inputs
    builder.record("setmocktime", START)
    builder.mine(STALE_BRANCH - 2)
    inputs.mined = builder.pay(0, 500)
    builder.pay(1, 700)
    builder.mine(4)
    inputs.stale = builder.branch(STALE_BRANCH, 2)[0]
    builder.mine(DISCONNECTED_BRANCH + 1 - builder.height)
    inputs.disconnected = builder.block_at(DISCONNECTED_BRANCH)
    assert builder.branch(DISCONNECTED_BRANCH, 3)[0] == builder.block_at(DISCONNECTED_BRANCH)
    builder.pay(2, 2000)
    builder.mine(HEIGHT - builder.height)
    for fee in (10, 300, 90):
        inputs.pending = builder.pay(3, fee)
    inputs.replaced = builder.pay(4, 40)
    builder.record("sendrawtransaction", builder.sign(4, 5000, replacing=True))
    inputs.unsent = builder.sign(5, 77)
    return inputs


class NodePair:
    """The two nodes with the same inputs, and the events that their listeners got."""

    def __init__(self, daemon: ApiNode, host: Host, inputs: Inputs) -> None:
        self.daemon = daemon
        self.host = host
        self.inputs = inputs
        kinds = ("tip", "reorg", "tx")
        with EventSource(daemon.base, f"?types={','.join(kinds)}") as from_daemon, host.api.events(*kinds) as from_host:
            for method, param in inputs.steps:
                self.call(method, param)
            self.host_events = [(event.kind, event.data) for event in from_host]
            self.daemon_events = [(event.kind, event.data) for event in (from_daemon.next() for _ in self.host_events)]

    def call(self, method: str, *params: Any, **named: Any) -> tuple[Any, Any]:
        """Call a method on both nodes. Returns the daemon's and the host's result or error."""
        return (
            result_or_error(lambda: self.daemon.call(method, *params, **named)),
            result_or_error(lambda: self.host.api.call(method, *params, **named)),
        )


def result_or_error(call: Callable[[], Any]) -> Any:
    try:
        return json.loads(json.dumps(call()))
    except (ApiError, RpcError) as error:
        return {"error": int(error.code), "message": error.message}


def is_error(result: Any) -> bool:
    return isinstance(result, dict) and result.keys() == {"error", "message"}


@pytest.fixture(scope="module")
def pair(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodePair]:
    with ApiNode(tmp_path_factory.mktemp("parity") / "node") as daemon:
        yield NodePair(daemon, simulated(), build_inputs())


def calls(inputs: Inputs) -> dict[str, list[Any]]:
    """Returns the calls to make for each read-only method. Each call is a list of positional or a dict of named
    parameters.
    """
    payer, miner, unknown = address(dev_key(0)), address(dev_key(9)), "ab" * 32
    return {
        "getblockchaininfo": [[]],
        "getbestblockhash": [[]],
        "getblockcount": [[]],
        "getdifficulty": [[]],
        "getblockhash": [[0], [HEIGHT], [HEIGHT + 1]],
        "getblockheader": [[inputs.stale], [inputs.disconnected, False], [unknown]],
        "getblockheaders": [[0], [HEIGHT - 3, 100], [HEIGHT + 1]],
        "getblock": [[inputs.stale], [inputs.disconnected, 2], [inputs.stale, 0], [unknown]],
        "getchaintips": [[]],
        "getblockstats": [
            [STALE_BRANCH],
            [inputs.disconnected],
            [DISCONNECTED_BRANCH, ["txs", "totalfee"]],
            [1, ["nothing"]],
        ],
        "getchaintxstats": [[], [10], [5, inputs.disconnected], {"blockhash": inputs.stale}],
        "verifychain": [[level, 0] for level in range(5)],
        "waitfornewblock": [[1], {"current_tip": unknown}],
        "waitforblockheight": [[HEIGHT], [HEIGHT + 1, 1]],
        "waitforblock": [[unknown, 1]],
        "getchainspec": [[]],
        "getrawtransaction": [
            [inputs.mined, 2],
            [inputs.pending, True],
            [inputs.mined],
            [unknown],
            [unknown, 1, unknown],
        ],
        "testmempoolaccept": [[[inputs.unsent]], [["00"]], [[inputs.unsent[:-2] + "00"]]],
        "decoderawtransaction": [[inputs.unsent], ["00"]],
        "getmempoolinfo": [[]],
        "getmempoolentry": [[inputs.pending], [unknown]],
        "gettransferstatus": [[inputs.pending], [unknown]],
        "getkeyedtransfer": [["order-17", payer, miner, 5], ["", payer, miner]],
        "getrawmempool": [[], [True], [False, True]],
        "getmempoolancestors": [[inputs.pending], [inputs.pending, True], [unknown]],
        "getmempooldescendants": [[inputs.pending], [unknown]],
        "estimatesmartfee": [[1], [25]],
        "getmininginfo": [[]],
        "getstratuminfo": [[]],
        "getnetworkhashps": [[], [5, 30], [1, HEIGHT + 1], [-1]],
        "getblocktemplate": [[], [{"address": payer}]],
        "getnetworkinfo": [[]],
        "getconnectioncount": [[]],
        "getnettotals": [[]],
        "getpeerinfo": [[]],
        "getmembers": [[]],
        "listbanned": [[]],
        "listnames": [[]],
        "getaddednodeinfo": [[], ["192.0.2.1"]],
        "getnodeaddresses": [[], [0, "ipv6"]],
        "getaccount": [[payer], [miner], ["dpyc1nothing"]],
        "validateaddress": [[payer], ["dpyc1nothing"]],
        "getaccounthistory": [
            [payer],
            [miner, 7],
            [payer, 5, inputs.mined],
            [payer, 1, unknown],
            [payer, 9, None, True],
        ],
        "getaccountdropped": [[address(dev_key(3))]],
        "getaccountpending": [[address(dev_key(3))]],
        "listapps": [[]],
        "getapp": [["ballot"]],
        "viewapp": [["ballot", "result"]],
        "getapprows": [["ballot", "polls"], ["ballot", "polls", None, 1001]],
        "getappreceipt": [["ballot", unknown]],
        "listappreceipts": [["ballot"]],
        "testappcall": [["ballot", payer, "vote"]],
        "help": [[], ["getblock"], ["nothing"]],
        "rpc.discover": [[]],
        "getstatehash": [[]],
        "uptime": [[]],
        "getrpcinfo": [[]],
        "getindexinfo": [[]],
        "syncwithvalidationinterfacequeue": [[]],
        "dev_automine": [[]],
    }


def resources(inputs: Inputs) -> dict[str, list[str]]:
    """Returns the URLs to request for each resource."""
    payer, miner, unknown = address(dev_key(0)), address(dev_key(9)), "ab" * 32
    return {
        "/status": ["/status"],
        "/peers": ["/peers"],
        "/names": ["/names"],
        "/members": ["/members"],
        "/network": ["/network"],
        "/mining/stratum": ["/mining/stratum"],
        "/mining": ["/mining"],
        "/blocks": ["/blocks", "/blocks?before=45&limit=50", "/blocks?limit=0"],
        "/block/{block}": [
            f"/block/{name}" for name in ("0", "tip", inputs.stale, f"{inputs.disconnected}?limit=1", unknown)
        ],
        "/header/{block}": [f"/header/{name}" for name in ("0", "tip", inputs.disconnected, unknown)],
        "/block/{block}/raw": ["/block/3/raw", f"/block/{inputs.stale}/raw", f"/block/{unknown}/raw"],
        "/tips": ["/tips"],
        "/tree": ["/tree", "/tree?depth=10&contents=true"],
        "/reorgs": ["/reorgs"],
        "/series": ["/series", "/series?points=7&blocks=30", "/series?points=7&contents=true"],
        "/transfers": ["/transfers", "/transfers?limit=1"],
        "/tx/{txid}": [
            f"/tx/{txid}?include_dropped={shown}"
            for txid in (inputs.mined, inputs.pending, inputs.replaced, unknown)
            for shown in ("true", "false")
        ],
        "/tx/{txid}/raw": [f"/tx/{txid}/raw" for txid in (inputs.mined, inputs.pending, inputs.replaced, unknown)],
        "/accounts": ["/accounts", "/accounts?limit=3"],
        "/qr": ["/qr?text=hello", "/qr?text="],
        "/account/{address}/qr": [f"/account/{payer}/qr", "/account/nothing/qr"],
        "/account/{address}": [f"/account/{payer}", "/account/nothing"],
        "/account/{address}/history": [
            f"/account/{miner}/history?limit=9",
            f"/account/{payer}/history?include_pending=true",
        ],
        "/mempool/{txid}": [f"/mempool/{txid}" for txid in (inputs.pending, inputs.mined)],
        "/mempool": ["/mempool", "/mempool?limit=2&offset=1", "/mempool?nothing=1"],
        "/apps": ["/apps"],
        "/apps/{name}": ["/apps/ballot"],
        "/apps/{name}/views/{view}": ["/apps/ballot/views/result?poll=lunch"],
        "/apps/{name}/tables/{table}": ["/apps/ballot/tables/polls"],
        "/apps/{name}/receipts": ["/apps/ballot/receipts"],
        "/apps/{name}/receipts/{txid}": [f"/apps/ballot/receipts/{unknown}"],
        "/search": [
            f"/search?q={what}"
            for what in ("7", inputs.stale, inputs.mined, inputs.mined[:9], payer, payer[:14], unknown, "nothing")
        ],
    }


def without_fields(result: Any, fields: list[str]) -> Any:
    """Returns a result without some of its fields, all of which must be present."""
    for name in fields:
        if not name:
            return type(result)
        del result[name]
    return result


READ_METHODS = [method.name for group in GROUPS for method in group.methods if method.name not in MUTATING]
PATHS = [endpoint.path for section in RESOURCES for endpoint in section.endpoints]


def test_parity_tables_cover_every_method_and_resource() -> None:
    methods = {method.name for group in GROUPS for method in group.methods}
    assert methods >= MUTATING
    assert set(calls(Inputs())) == methods - MUTATING
    assert set(resources(Inputs())) == set(PATHS)
    assert set(MACHINE_DEPENDENT) <= methods | set(PATHS)


def test_parity_chain_has_both_forks_and_pending_transfers(pair: NodePair) -> None:
    tips = pair.daemon.call("getchaintips")
    assert [(tip["status"], tip["height"], tip["branchlen"]) for tip in tips] == [
        ("active", HEIGHT, 0),
        ("valid-fork", DISCONNECTED_BRANCH + 1, 2),
        ("valid-headers", STALE_BRANCH + 1, 2),
    ]
    assert pair.daemon.call("getmempoolinfo")["size"] == 4


@pytest.mark.parametrize("method", READ_METHODS)
def test_read_methods_agree_between_daemon_and_simulation(pair: NodePair, method: str) -> None:
    for params in calls(pair.inputs)[method]:
        results = pair.call(method, **params) if isinstance(params, dict) else pair.call(method, *params)
        ignored = [] if is_error(results[0]) else MACHINE_DEPENDENT.get(method, [])
        from_daemon, from_host = (without_fields(result, ignored) for result in results)
        assert from_daemon == from_host, params


@pytest.mark.parametrize("path", PATHS)
def test_resources_agree_between_daemon_and_simulation(pair: NodePair, path: str) -> None:
    for target in resources(pair.inputs)[path]:
        from_daemon, from_host = (
            get(pair.daemon.base, f"/api/v1{target}"),
            pair.host.api.request("GET", f"/api/v1{target}"),
        )
        assert from_daemon.status == from_host.status, target
        assert from_daemon.headers["content-type"] == from_host.headers["content-type"], target
        ignored = MACHINE_DEPENDENT.get(path)
        if ignored is None or from_daemon.status != 200:
            assert from_daemon.body == from_host.body, target
        else:
            assert without_fields(from_daemon.json, ignored) == without_fields(json.loads(from_host.body), ignored), (
                target
            )


@pytest.mark.wide
def test_reads_have_no_internal_error_after_a_revert() -> None:
    """Caches that still refer to forgotten blocks must not cause an internal error."""
    inputs, host = build_inputs(), simulated()

    def internal_errors() -> list[object]:
        found: list[object] = []
        for method in READ_METHODS:
            for params in [] if method.startswith("waitfor") else calls(inputs)[method]:
                named = params if isinstance(params, dict) else {}
                result = result_or_error(partial(host.api.call, method, *([] if named else params), **named))
                if is_error(result) and result["error"] == -32603:
                    found.append((method, params, result))
        targets = [target for path in PATHS for target in resources(inputs)[path]]
        return found + [target for target in targets if host.api.request("GET", f"/api/v1{target}").status == 500]

    with host.api.events("tip", "reorg") as listener:
        before_snapshot = len(inputs.steps) // 4
        for method, param in inputs.steps[:before_snapshot]:
            host.api.call(method, param)
        snapshot = host.api.call("dev_snapshot")
        for method, param in inputs.steps[before_snapshot:]:
            host.api.call(method, param)
        assert internal_errors() == []
        height = host.api.call("getblockcount")
        assert host.api.call("dev_revert", snapshot) is True
        assert internal_errors() == []
        events = list(listener)
    assert [event.kind for event in events[-2:]] == ["reorg", "tip"]
    assert events[-2].data["old_tip"]["height"] == height
    assert events[-1].data["hash"] == host.api.call("getbestblockhash")


@pytest.mark.parametrize("path", ["/", "/docs", "/openapi.json", "/openrpc.json", "/nothing"])
def test_pages_agree_between_daemon_and_simulation(pair: NodePair, path: str) -> None:
    from_daemon, from_host = get(pair.daemon.base, path), pair.host.api.request("GET", path)
    assert (from_daemon.status, from_daemon.body) == (from_host.status, from_host.body)
    assert {name: from_daemon.headers[name] for name in from_host.headers} == from_host.headers


def test_events_agree_between_daemon_and_simulation(pair: NodePair) -> None:
    assert {kind for kind, _ in pair.host_events} == {"tip", "reorg", "tx"}
    assert pair.daemon_events == pair.host_events


def test_metrics_agree_between_daemon_and_simulation(pair: NodePair) -> None:
    """Both have the same families except the process metrics, and the same values for the chain and the mempool."""

    def samples(text: bytes) -> dict[str, float]:
        lines = (line.rpartition(" ") for line in text.decode().splitlines() if not line.startswith("#"))
        return {name: float(value) for name, _, value in lines if not name.startswith(("process_", "python_"))}

    def families(text: bytes) -> set[str]:
        names = re.findall(r"^# TYPE (\w+)", text.decode(), re.MULTILINE)
        return {name for name in names if not name.startswith(("process_", "python_"))}

    from_daemon, from_host = get(pair.daemon.base, "/metrics").body, pair.host.api.request("GET", "/metrics").body
    assert families(from_daemon) == families(from_host)
    chain_metric = re.compile(r"pychain_(block|blocks|mempool|transfers|reorg|tip|sync|syncing|header|difficulty)(_|$)")
    daemon, host = samples(from_daemon), samples(from_host)
    assert len([name for name in host if chain_metric.match(name)]) > 20
    assert {name: daemon[name] for name in daemon if chain_metric.match(name)} == {
        name: host[name] for name in host if chain_metric.match(name)
    }
