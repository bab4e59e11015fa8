"""Calls as clients of Bitcoin Core make them: optional arguments, old forms, and methods that some call by habit."""

from __future__ import annotations

from typing import Any

import pytest

from pychain.api.errors import RpcError
from pychain.base.units import COIN
from pychain.sim.host import Host
from pychain.wallet.keys import dev_key
from pychain.wallet.payment import Payment, sign_transfer
from tests.api.node import SPEC, address
from tests.api.simulated import mine, pay, simulated

HEIGHT = 12
MINER = address(dev_key(9))


@pytest.fixture(scope="module")
def host() -> Host:
    host = simulated()
    mine(host, HEIGHT)
    return host


def refusal(host: Host, method: str, *params: Any) -> tuple[int, str]:
    with pytest.raises(RpcError) as caught:
        host.api.call(method, *params)
    return caught.value.code, caught.value.message


def signed(fee: int, sequence: int = 0, payer: int = 0) -> str:
    payment = Payment(dev_key(1).public_key, 1, fee)
    return sign_transfer(dev_key(payer), SPEC.genesis_hash, sequence, payment).raw.hex()


# --- arguments


@pytest.mark.parametrize(
    ("method", "old", "new"),
    [
        ("getblock", ["{tip}", True], ["{tip}", 1]),
        ("getblock", ["{tip}", False], ["{tip}", 0]),
        ("getblock", ["{tip}", 3], ["{tip}", 2]),
        ("getblock", ["{tip}", None], ["{tip}"]),
        ("getblock", {"args": ["{tip}"], "verbose": 2}, ["{tip}", 2]),
        ("getblock", {"blockhash": "{tip}", "verbosity": None}, ["{tip}"]),
        ("getrawtransaction", {"txid": "{coinbase}", "verbosity": 1}, ["{coinbase}", True]),
        ("getrawtransaction", ["{coinbase}", 0, None], ["{coinbase}"]),
        ("getrawmempool", [None, None], []),
        ("getnetworkhashps", [None, -1], []),
        ("getnetworkhashps", [-1], [HEIGHT]),
        ("getnetworkhashps", [10**6], [HEIGHT]),
        ("estimatesmartfee", [6, "CONSERVATIVE"], [6]),
        ("getblocktemplate", [None], [{"rules": ["segwit"], "capabilities": ["proposal"]}]),
        ("help", [None], []),
    ],
)
def test_legacy_and_alternative_arguments_give_the_same_result(
    host: Host, method: str, old: Any, new: list[Any]
) -> None:
    tip = host.api.call("getbestblockhash")
    names = {"{tip}": tip, "{coinbase}": host.api.call("getblock", tip)["tx"][0]}

    def filled(value: Any) -> Any:
        if isinstance(value, list):
            return [filled(each) for each in value]
        if isinstance(value, dict):
            return {name: filled(each) for name, each in value.items()}
        return names.get(value, value) if isinstance(value, str) else value

    given = filled(old)
    found = host.api.call(method, **given) if isinstance(given, dict) else host.api.call(method, *given)
    expected = host.api.call(method, *filled(new))
    if method == "getblocktemplate":  # each template has a different coinbase
        found, expected = found["previousblockhash"], expected["previousblockhash"]
    assert found == expected


def test_argument_given_twice_is_refused(host: Host) -> None:
    code, text = refusal_named(host, "getblock", {"args": ["ab" * 32], "blockhash": "ab" * 32})
    assert (code, "blockhash specified twice" in text) == (-8, True)


def refusal_named(host: Host, method: str, named: dict[str, Any]) -> tuple[int, str]:
    with pytest.raises(RpcError) as caught:
        host.api.call(method, **named)
    return caught.value.code, caught.value.message


def test_getnetworkhashps_refuses_a_window_of_zero_blocks(host: Host) -> None:
    assert refusal(host, "getnetworkhashps", 0)[0] == -8


# --- fees


@pytest.mark.parametrize("limit", [None, 0, "0", False, True, 0.1, "0.00001", 0.00001])
def test_fee_below_maxfeerate_is_accepted(host: Host, limit: object) -> None:
    (found,) = host.api.call("testmempoolaccept", [signed(fee=100)], limit)
    assert found["allowed"]


@pytest.mark.parametrize(
    ("more", "is_limited"), [([], True), ([False], True), ([0], False), ([None], False), ([True], False)]
)
def test_default_maxfeerate_matches_bitcoin_core(more: list[object], is_limited: bool) -> None:
    """The default is 0.1 coins per kilobyte. It protects a client that confuses base units with coins and pays 10^8
    times too much.
    """
    host = simulated()
    usual, slip = signed(fee=2_000), signed(fee=5_000 * COIN)
    assert host.api.call("testmempoolaccept", [usual], *more)[0]["allowed"]
    found = host.api.call("testmempoolaccept", [slip], *more)[0]
    if is_limited:
        assert found["reject-reason"] == "max-fee-exceeded"
        assert refusal(host, "sendrawtransaction", slip, *more)[0] == -25
        assert host.api.call("getrawmempool") == []
    else:
        assert found["allowed"]
        txid = host.api.call("sendrawtransaction", slip, *more)
        assert host.api.call("getrawmempool") == [txid]


@pytest.mark.parametrize("method", ["sendrawtransaction", "testmempoolaccept"])
def test_fee_above_maxfeerate_is_refused(host: Host, method: str) -> None:
    raw = signed(fee=20_000)  # about 0.001 coins per kilobyte
    if method == "testmempoolaccept":
        (found,) = host.api.call(method, [raw], 0.0001)
        assert (found["allowed"], found["reject-reason"]) == (False, "max-fee-exceeded")
    else:
        code, text = refusal(host, method, raw, "0.0001")
        assert (code, "maxfeerate is 0.0001" in text) == (-25, True)
    for nonsense in (1, 5000, "a lot", -0.1):
        assert refusal(host, method, [raw] if method == "testmempoolaccept" else raw, nonsense)[0] == -8


# --- the mempool


def test_mempool_ancestors_and_descendants_follow_the_sequence() -> None:
    host = simulated()
    first, second, third = (pay(host, 3, fee) for fee in (10, 20, 30))
    pay(host, 4)
    assert host.api.call("getmempoolancestors", third) == [first, second]
    assert host.api.call("getmempooldescendants", first) == [second, third]
    assert host.api.call("getmempoolancestors", first) == []
    (details,) = host.api.call("getmempooldescendants", second, True).values()
    assert (details["fees"], details["vsize"]) == ({"base": 30}, details["size"])
    state = host.api.call("getrawmempool", False, True)
    assert state["txids"] == host.api.call("getrawmempool")
    pay(host, 4)
    assert host.api.call("getrawmempool", False, True)["mempool_sequence"] > state["mempool_sequence"]
    assert refusal(host, "getrawmempool", True, True)[0] == -8


# --- the chain


def test_getchaintxstats_counts_transactions_over_a_window() -> None:
    host = simulated()
    mine(host, 4)
    for _ in range(3):
        pay(host, 0)
    (with_transfers,) = mine(host)
    mine(host, 2)
    stats = host.api.call("getchaintxstats", 3)
    assert (stats["txcount"], stats["window_tx_count"], stats["window_block_count"]) == (8 + 3, 3 + 3, 3)
    assert stats["window_final_block_height"] == 7
    assert stats["txrate"] == pytest.approx(6 / stats["window_interval"])
    older = host.api.call("getchaintxstats", 1, with_transfers)
    assert (older["txcount"], older["window_tx_count"]) == (6 + 3, 1 + 3)
    host.api.call("invalidateblock", with_transfers)
    mine(host, 1)
    assert host.api.call("getchaintxstats")["txcount"] == 6 + 3, "they are mined again"
    assert refusal(host, "getchaintxstats", 1, with_transfers)[0] == -8
    assert "window_interval" not in host.api.call("getchaintxstats", 0)


def test_preciousblock_breaks_a_tie_between_equal_blocks() -> None:
    host = simulated()
    mine(host, 2)
    blocks = [host.api.call("generateblock", address(dev_key(number)), [], False) for number in range(3)]
    for block in blocks:
        host.api.call("submitblock", block["hex"])
    first, second, third = (block["hash"] for block in blocks)
    assert host.api.call("getbestblockhash") == first
    for preferred in (second, first, third, third):
        host.api.call("preciousblock", preferred)
        assert host.api.call("getbestblockhash") == preferred
    host.api.call("preciousblock", host.api.call("getblockhash", 1))
    assert host.api.call("getbestblockhash") == third, "less work is never better"
    (longer,) = mine(host)
    host.api.call("preciousblock", first)
    assert host.api.call("getbestblockhash") == longer


def test_submitheader_accepts_a_header_without_its_block() -> None:
    host, other = simulated(), simulated()
    mine(other, 3)
    headers = [other.api.call("getblockheader", other.api.call("getblockhash", height), False) for height in (1, 2, 3)]
    code, text = refusal(host, "submitheader", headers[1])
    assert (code, "Must submit previous header" in text) == (-25, True)
    for header in (*headers, headers[0]):
        assert host.api.call("submitheader", header) is None
    info = host.api.call("getblockchaininfo")
    assert (info["headers"], info["blocks"]) == (3, 0)
    early = bytearray.fromhex(headers[0])
    early[68:72] = bytes(4)
    assert refusal(host, "submitheader", early.hex())[0] == -25
    for nonsense in ("", "00" * 79, headers[0] + "00", "zz"):
        assert refusal(host, "submitheader", nonsense)[0] == -22


# --- proposals (BIP 23)


def changed(raw: str, at: int, value: bytes) -> str:
    block = bytearray.fromhex(raw)
    block[at : at + len(value)] = value
    return block.hex()


def test_block_proposal_is_validated_without_changing_the_chain() -> None:
    host = simulated()
    mine(host, 2)
    raw = signed(fee=50)
    good = host.api.call("generateblock", MINER, [raw], False)["hex"]

    def judge(data: str) -> Any:
        return host.api.call("getblocktemplate", {"mode": "proposal", "data": data})

    parent, merkle_root, time, bits, nonce = 4, 36, 68, 72, 76  # the offsets of the header's fields
    assert judge(good) is None
    assert judge(changed(good, nonce, b"\xff" * 4)) is None, "the proof of work does not count"
    assert host.api.call("getblockcount") == 2
    assert judge(changed(good, parent, bytes(32))) == "inconclusive-not-best-prevblk"
    assert judge(changed(good, merkle_root, bytes(32))) == "bad-txnmrklroot"
    assert judge(changed(good, time, bytes(4))) == "time-too-old"
    assert judge(changed(good, time, b"\xff" * 4)) == "time-too-new"
    assert judge(changed(good, bits, bytes(4))) == "bad-diffbits"
    sibling = host.api.call("generateblock", MINER, [signed(fee=50, payer=0)], False)["hex"]
    host.api.call("submitblock", good)
    assert judge(good) == "duplicate"
    assert judge(sibling) == "inconclusive-not-best-prevblk"
    assert refusal(host, "getblocktemplate", {"mode": "proposal"})[0] == -22
    assert refusal(host, "getblocktemplate", {"mode": "other"})[0] == -8


def test_getrpcinfo_and_getindexinfo_report_the_current_state(host: Host) -> None:
    assert [call["method"] for call in host.api.call("getrpcinfo")["active_commands"]] == ["getrpcinfo"]
    assert host.api.call("getindexinfo") == {"txindex": {"synced": True, "best_block_height": HEIGHT}}
