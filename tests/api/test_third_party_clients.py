"""Third-party programs that know the API only by its description, or by Bitcoin's conventions."""

from __future__ import annotations

import http.client
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from decimal import Decimal
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest
import requests
import schemathesis
from bitcoinrpc.authproxy import AuthServiceProxy, JSONRPCException
from hypothesis import HealthCheck, given, settings
from schemathesis import Case, GenerationMode
from schemathesis.schemas import APIOperation

from pychain import __version__
from pychain.api.methods.network import version_number
from pychain.api.reference.openapi import document
from pychain.api.site import RESOURCES
from pychain.wallet.keys import dev_key
from tests.api.node import SPEC, ApiError, ApiNode, address
from tests.daemon.process import TIMEOUT_S

EXAMPLES = 8
"""Examples per operation and generation mode. The long test below runs many more, with all phases."""
LONG_EXAMPLES = 100
EVENTS = "/api/v1/events"
"""The event stream never ends, so each read takes a second. Only the long test covers it."""


OPERATIONS = [
    operation
    for result in schemathesis.openapi.from_dict(document(RESOURCES, {})).get_all_operations()
    if (operation := result.ok()).path != EVENTS
]


def has_invalid_values(operation: APIOperation) -> bool:
    """Returns whether a parameter can be wrong. In a URL, every value is a valid string."""
    schemas = [parameter["schema"] for parameter in operation.definition.raw["parameters"]]
    return any(schema.get("type") != "string" or schema.keys() - {"type", "description"} for schema in schemas)


@pytest.mark.parametrize(
    ("operation", "mode"),
    [
        pytest.param(operation, mode, id=f"{operation.path}-{mode.value}")
        for operation in OPERATIONS
        for mode in GenerationMode
        if mode is GenerationMode.POSITIVE or has_invalid_values(operation)
    ],
)
def test_every_operation_answers_as_described(node: ApiNode, operation: APIOperation, mode: GenerationMode) -> None:
    """Statuses, types, schemas; valid calls are accepted, others are refused, and there are no internal errors."""
    session = requests.Session()

    @given(case=operation.as_strategy(generation_mode=mode))
    @settings(max_examples=EXAMPLES, deadline=None, suppress_health_check=list(HealthCheck), database=None)
    def ask(case: Case) -> None:
        case.call_and_validate(base_url=node.base, session=session)

    with session:
        ask()


@pytest.mark.long
@pytest.mark.parametrize(
    ("which", "examples"), [("--exclude-path", LONG_EXAMPLES), ("--include-path", 3)], ids=["answers", "events"]
)
def test_schemathesis_finds_no_failure(node: ApiNode, tmp_path: Path, which: str, examples: int) -> None:
    command = [
        str(Path(sys.executable).with_name("st")),
        "run",
        f"{node.base}/openapi.json",
        f"--max-examples={examples}",
        f"{which}={EVENTS}",
        "--request-timeout=1",
        "--no-color",
    ]
    # It stores its findings in `.schemathesis` of its working directory.
    run = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False, timeout=1200)
    assert run.returncode == 0, run.stdout + run.stderr


# --- a client written for Bitcoin Core


@pytest.fixture
def bitcoin(node: ApiNode) -> Iterator[Any]:
    cookie = (node.process.datadir / ".cookie").read_text()
    url = urlsplit(node.base)
    with closing(http.client.HTTPConnection(str(url.hostname), url.port, timeout=TIMEOUT_S)) as connection:
        yield AuthServiceProxy(f"http://{cookie}@{url.netloc}", connection=connection)


def test_core_client_reads_mines_and_sends(bitcoin: Any, node: ApiNode) -> None:
    height = bitcoin.getblockcount()
    hashes = bitcoin.generatetoaddress(2, address(dev_key(9)))
    assert bitcoin.getblockcount() == height + 2
    assert bitcoin.getblockhash(height + 2) == bitcoin.getbestblockhash() == hashes[-1]
    block = bitcoin.getblock(hashes[-1])
    assert (block["height"], block["previousblockhash"]) == (height + 2, hashes[0])
    info = bitcoin.getblockchaininfo()
    assert (info["chain"], info["blocks"]) == (SPEC.name, height + 2)
    assert isinstance(info["difficulty"], Decimal), "it reads numbers with a point as decimals"
    txid = bitcoin.sendrawtransaction(node.transfer(dev_key(0), dev_key(1), 9, 1000))
    assert bitcoin.getrawmempool() == [txid]
    assert bitcoin.getmempoolinfo()["total_fee"] == 1000
    assert bitcoin.getnetworkinfo()["networkactive"] is True
    assert bitcoin.help("getblock").startswith("getblock blockhash")


def test_core_client_gets_core_error_codes(bitcoin: Any) -> None:
    for code, call in (
        (-5, lambda: bitcoin.getblock("00" * 32)),
        (-8, lambda: bitcoin.getblockhash(10**6)),
        (-22, lambda: bitcoin.sendrawtransaction("zz")),
        (-32601, bitcoin.nosuchmethod),
    ):
        with pytest.raises(JSONRPCException) as refused:
            call()
        assert refused.value.code == code


def test_root_path_uses_core_formats_and_rpc_path_does_not(bitcoin: Any, node: ApiNode) -> None:
    """Bitcoin Core's clients call `/`, and pychain's clients call `/rpc`."""
    assert bitcoin.getnetworkinfo()["version"] >= 210_000, "below, bitcoin-cli and others refuse the node"
    assert node.call("getnetworkinfo")["version"] == version_number(__version__)
    assert "unknown method 'nothing'" in bitcoin.help("nothing")
    with pytest.raises(JSONRPCException) as refused:
        bitcoin.getblockhash()
    assert (refused.value.code, refused.value.message) == (-1, node.call("help", "getblockhash"))
    with pytest.raises(ApiError, match="-32602"):
        node.call("getblockhash")


def test_core_client_can_parse_a_refused_batch(bitcoin: Any) -> None:
    assert bitcoin.batch_([]) == []
    with pytest.raises(JSONRPCException, match="at most 1000 calls"):
        bitcoin.batch_([["getblockcount"] for _ in range(1001)])
