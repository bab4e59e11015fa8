"""Short tests on pychain's real nodes. `bench/testkit.py` runs a copy of this file, also with the last release."""

import json
import os
from collections.abc import Callable
from urllib.request import ProxyHandler, build_opener

import pytest

from pychain.testing import Network

WITHOUT_PROXY = build_opener(ProxyHandler({}))


@pytest.mark.parametrize("_number", range(int(os.environ["SUITE_TESTS"])))
def test_payment_is_mined(pychain_network: Callable[[int], Network], _number: int) -> None:
    net = pychain_network(int(os.environ["SUITE_NODES"]))
    txid = net[0].wallet(0).send(net[0].wallet("shop"), 500)
    (block_hash,) = net[0].mine()
    net.wait_converged()

    if os.environ["SUITE_READS_URL"] == "1":
        with WITHOUT_PROXY.open(f"{net[-1].url}/api/v1/block/{block_hash}") as response:
            block = json.load(response)
    else:
        block = net[-1].call("getblock", block_hash)
    assert txid in json.dumps(block)
