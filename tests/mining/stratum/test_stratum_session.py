"""Tests of one miner's session without sockets: its states, shares and jobs."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pychain.base.time import NS, Now
from pychain.chain.address import encode_address
from pychain.chain.target import bits_from_target
from pychain.chain.transaction import Coinbase, Transfer, decode_transaction
from pychain.consensus.semantic import check_block, verify_block
from pychain.ledger.template import BlockTemplate
from pychain.mining.stratum.server.jobs import JobCache
from pychain.mining.stratum.server.limits import (
    BUSY_FACTOR,
    LOGIN_TIMEOUT_NS,
    MAX_BAD_SHARES,
    MAX_FAULTS,
    MAX_SENT_JOBS,
    MAX_USERS_A_CONNECTION,
    RETARGET_WINDOW_S,
    START_DIFFICULTY,
)
from pychain.mining.stratum.server.registry import Registry
from pychain.mining.stratum.server.session import Effect, SendLine, Session, Solved
from pychain.mining.stratum.server.states import TRANSITIONS, WHY_NO_SHARE, SessionEvent, SessionState
from pychain.sim.entropy import SeededEntropy
from pychain.testing.chainspec.network import GENESIS_TIME, Network
from pychain.wallet.keys import dev_key
from pychain.wallet.payment import Payment, sign_transfer
from tests.support.builder import spec_of
from tests.support.examples import examples
from tests.support.stratum import Found, MinerClient, StratumError

SPEC = spec_of(Network())
MINER, OTHER = (encode_address(SPEC.hrp, dev_key(number).public_key) for number in (1, 2))
HARD_BITS = bits_from_target(2**224)
"""Difficulty 1, at which no test finds a block."""
EASY = 2.0**-28
"""A difficulty at which a share takes 16 hashes on average."""
BITCOIN_ADDRESS = "bc1qw508d6qejxtdg4y5r3zarvary0c5xw7kv8f3t4"
NOW = Now(NS, GENESIS_TIME + 20)


def transfer(sequence: int) -> Transfer:
    return sign_transfer(dev_key(0), SPEC.genesis_hash, sequence, Payment(dev_key(3).public_key, 5))


def template(bits: int = HARD_BITS, parent: bytes = b"\x11" * 32, transfers: int = 0) -> BlockTemplate:
    return BlockTemplate(
        height=7,
        prev_hash=parent,
        bits=bits,
        time=NOW.wall_s,
        min_time=GENESIS_TIME + 1,
        max_time=NOW.wall_s + SPEC.max_future_s,
        coinbase_amount=5_000_000_000,
        fees=0,
        transfers=tuple(transfer(sequence) for sequence in range(transfers)),
    )


class MinerHarness:
    """A server session and the miner that is connected to it."""

    def __init__(self, jobs: JobCache | None = None, extranonce1: bytes = b"\x00\x00\x00\x07") -> None:
        self.jobs = jobs or JobCache(SeededEntropy(1, "stratum"))
        self.registry = Registry(NOW.mono_ns)
        self.session = Session(SPEC, self.jobs, self.registry, "192.0.2.1:5", extranonce1, NOW)
        self.client = MinerClient()
        self.solved: list[Solved] = []
        self.ended: list[str] = []
        self.now = NOW

    def perform(self, effects: list[Effect]) -> list[dict[str, Any]]:
        """Performs the session's effects, and returns the messages that the miner received."""
        lines = []
        for effect in effects:
            if isinstance(effect, SendLine):
                lines.append(effect.line)
            elif isinstance(effect, Solved):
                self.solved.append(effect)
                lines.append(effect.answer)
            else:
                self.ended.append(effect.reason)
        assert all(line.endswith(b"\n") and line.count(b"\n") == 1 for line in lines)
        return [self.client.take(line) for line in lines]

    def send_line(self, line: bytes) -> list[dict[str, Any]]:
        return self.perform(self.session.receive(line, self.now))

    def call(self, method: str, *params: Any) -> Any:
        call_id, line = self.client.request(method, *params)
        [answer] = [message for message in self.send_line(line.strip()) if message["id"] == call_id]
        if answer["error"] is not None:
            raise StratumError(*answer["error"][:2])
        return answer["result"]

    def refuses(self, method: str, *params: Any) -> int:
        """Makes a call that must fail, and returns its error code."""
        with pytest.raises(StratumError) as refused:
            self.call(method, *params)
        return refused.value.code

    def log_in(self, user: str = MINER, password: str = "x") -> MinerHarness:
        self.client.subscribed(self.call("mining.subscribe", "tests/1.0"))
        assert self.call("mining.authorize", user, password) is True
        return self

    def renew(self, made: BlockTemplate) -> MinerHarness:
        self.jobs.set_template(made)
        self.perform(self.session.send_current_work(self.now))
        return self

    def submit(self, found: Found, user: str = MINER) -> Any:
        return self.call("mining.submit", user, *found.params)

    def refuses_share(self, found: Found, user: str = MINER) -> int:
        return self.refuses("mining.submit", user, *found.params)


def ready(password: str = f"x,d={EASY}", made: BlockTemplate | None = None) -> MinerHarness:
    miner = MinerHarness()
    miner.jobs.set_template(made or template())
    return miner.log_in(password=password)


# --- logging in


def test_transition_table_covers_every_state_and_event() -> None:
    assert set(TRANSITIONS) == set(WHY_NO_SHARE) == set(SessionState)
    assert all(set(row) == set(SessionEvent) for row in TRANSITIONS.values())


@pytest.mark.parametrize("authorize_first", [False, True])
def test_work_is_sent_after_subscribe_and_authorize_in_any_order(authorize_first: bool) -> None:
    miner = MinerHarness()
    miner.jobs.set_template(template())
    share = ("mining.submit", MINER, "1", "00000000", "00000000", "00000000")
    assert miner.refuses(*share) == 25
    if authorize_first:
        assert miner.call("mining.authorize", MINER) is True
        assert miner.refuses(*share) == 25
        assert miner.client.told == []
        miner.client.subscribed(miner.call("mining.subscribe"))
    else:
        miner.client.subscribed(miner.call("mining.subscribe"))
        assert miner.refuses(*share) == 24
        assert miner.client.told == []
        assert miner.call("mining.authorize", MINER) is True
    assert [method for method, _ in miner.client.told] == ["mining.set_difficulty", "mining.notify"]
    assert miner.refuses(*share) == 21, "no such job"


def test_subscription_has_four_bytes_of_each_extra_nonce() -> None:
    miner = MinerHarness(extranonce1=b"\xde\xad\xbe\xef")
    result = miner.call("mining.subscribe", "cpuminer/2.5.1", "an old session")
    assert result[1:] == ["deadbeef", 4]
    assert miner.session.agent == "cpuminer/2.5.1"
    assert miner.call("mining.extranonce.subscribe") is True


@pytest.mark.parametrize(
    "user",
    [
        "",
        "rig",
        "x" * 200,
        MINER[:-1],
        f"{MINER}\n.rig",
        f"{MINER}.a\x1b[2J",
        None,
        7,
        BITCOIN_ADDRESS,
    ],
)
def test_user_must_be_an_address_of_this_network(user: object) -> None:
    miner = MinerHarness()
    assert miner.refuses("mining.authorize", user) == 24
    assert miner.refuses("mining.authorize") == 24
    assert miner.registry.workers == []


def test_connection_can_have_several_workers_of_one_address() -> None:
    miner = ready()
    assert miner.call("mining.authorize", f"{MINER}.two") is True
    assert miner.refuses("mining.authorize", OTHER) == 24
    miner.submit(miner.client.search())
    miner.submit(miner.client.search(), user=f"{MINER}.two")
    assert miner.refuses_share(miner.client.search(), user=f"{MINER}.three") == 24
    assert {worker.user: worker.tally.accepted for worker in miner.registry.workers} == {MINER: 1, f"{MINER}.two": 1}
    for number in range(MAX_USERS_A_CONNECTION - 2):
        miner.call("mining.authorize", f"{MINER}.{number}")
    assert miner.refuses("mining.authorize", f"{MINER}.toomany") == 24
    miner.session.close()
    assert {worker.connections for worker in miner.registry.workers} == {0}


def test_extra_workers_are_refused_only_when_the_server_is_full(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("pychain.mining.stratum.server.registry.MAX_WORKERS", 3)
    miner = ready()
    assert [miner.call("mining.authorize", f"{MINER}.{number}") for number in range(2)] == [True, True]
    assert miner.refuses("mining.authorize", f"{MINER}.2") == 24
    other = MinerHarness(miner.jobs)
    other.registry = other.session._registry = miner.registry
    other.log_in()
    assert other.refuses("mining.authorize", f"{MINER}.3") == 24, "only a connection's first worker is always admitted"
    miner.session.close()
    assert other.call("mining.authorize", f"{MINER}.3") is True


def test_whitespace_around_a_user_name_is_ignored() -> None:
    miner = MinerHarness()
    miner.jobs.set_template(template())
    miner.client.subscribed(miner.call("mining.subscribe"))
    assert miner.call("mining.authorize", f" {MINER}.rig\n", f"x d={EASY}") is True
    assert miner.submit(miner.client.search(), user=f"{MINER}.rig ") is True
    assert [worker.user for worker in miner.registry.workers] == [f"{MINER}.rig"]


@pytest.mark.parametrize("agent", ["ckpool/0.9.9", "NiceHash/1.0.0", "stratum-proxy/0.8.1", "Stratum Proxy"])
def test_proxy_gets_a_larger_extra_nonce(agent: str) -> None:
    miner = MinerHarness()
    miner.jobs.set_template(template(bits=bits_from_target(2**252)))
    assert miner.call("mining.subscribe", "minerd/2.5.1")[2] == 4
    miner.call("mining.authorize", MINER, f"d={EASY}")
    miner.client.subscribed(miner.call("mining.subscribe", agent))
    assert miner.client.extranonce2_size == 8
    assert miner.submit(miner.client.search(target=2**252)) is True
    [solved] = miner.solved
    check_block(SPEC, verify_block(SPEC, solved.block.raw))


def test_connection_without_login_times_out() -> None:
    miner = MinerHarness()
    miner.call("mining.subscribe")
    assert miner.perform(miner.session.tick(Now(NS + LOGIN_TIMEOUT_NS - 1, 0))) == []
    assert [message["method"] for message in miner.perform(miner.session.tick(Now(NS + LOGIN_TIMEOUT_NS, 0)))] == [
        "client.show_message"
    ]
    assert len(miner.ended) == 1
    assert miner.send_line(b'{"id":1,"method":"mining.subscribe","params":[]}') == [], (
        "and further messages are ignored"
    )


# --- jobs


def test_job_coinbase_is_valid_and_pays_the_user() -> None:
    miner = ready(made=template(transfers=3))
    work = miner.client.work
    assert work is not None
    assert len(work.branch) == 2
    coinbase = decode_transaction(work.coinbase(b"\x01\x02\x03\x04", b"\x05\x06\x07\x08"))
    assert isinstance(coinbase, Coinbase)
    assert (coinbase.height, coinbase.recipient, coinbase.amount) == (7, dev_key(1).public_key, 5_000_000_000)
    assert coinbase.extra[:8] == bytes([1, 2, 3, 4, 5, 6, 7, 8])


def test_solution_is_a_valid_block_submitted_before_its_answer() -> None:
    miner = ready(made=template(bits=bits_from_target(2**250), transfers=5))
    found = miner.client.search(target=2**250)
    assert miner.submit(found) is True
    [solved] = miner.solved
    assert solved.block.hash == found.hash
    assert json.loads(solved.answer)["result"] is True
    block = verify_block(SPEC, solved.block.raw)
    check_block(SPEC, block)
    assert len(block.transactions) == 6


def test_block_on_the_previous_tip_is_submitted_although_stale() -> None:
    """The block may still win the race."""
    miner = ready(made=template(bits=bits_from_target(2**252)))
    late, later = miner.client.search(target=2**252), miner.client.search(target=2**252)
    miner.renew(template(parent=b"\x22" * 32))
    assert miner.refuses_share(late) == 21
    [solved] = miner.solved
    assert (solved.block.hash, json.loads(solved.answer)["error"][0]) == (late.hash, 21)
    assert miner.refuses_share(later) == 21
    assert len(miner.solved) == 1, "a second one on that parent cannot win"


def test_only_one_block_per_parent_is_submitted_unless_refused_or_reorganised() -> None:
    miner = ready(made=template(bits=bits_from_target(2**252)))

    def found() -> int:
        assert miner.submit(miner.client.search(target=2**252)) is True
        return len(miner.solved)

    assert [found(), found()] == [1, 1]
    miner.jobs.cancel_reservation(miner.solved[0].block.header.prev_hash)
    assert [found(), found()] == [2, 2]
    miner.renew(template(bits=bits_from_target(2**252), parent=b"\x22" * 32))
    assert found() == 3
    miner.renew(template(bits=bits_from_target(2**252)))
    assert found() == 4


def test_share_that_is_not_a_block_is_only_counted() -> None:
    miner = ready()
    found = miner.client.search()
    assert miner.submit(found) is True
    assert miner.solved == []
    assert miner.registry.total.accepted == miner.session.tally.accepted == 1
    assert miner.registry.total.last_share_s == NOW.wall_s


def test_job_is_clean_after_a_new_tip_but_not_a_refresh() -> None:
    miner = ready()
    first = miner.client.work
    assert first is not None
    assert first.clean
    kept = miner.client.search()
    miner.renew(template(transfers=1))
    second = miner.client.work
    assert second is not None
    assert not second.clean
    assert second.job_id != first.job_id
    assert miner.submit(kept) is True, "its parent is still the tip"
    late = miner.client.search()
    miner.renew(template(parent=b"\x22" * 32))
    assert miner.client.work is not None
    assert miner.client.work.clean
    assert miner.refuses_share(late) == 21
    assert miner.refuses_share(kept) == 22, "duplicate is the more specific error"


def test_share_on_an_old_tip_is_stale_before_the_new_job() -> None:
    miner = ready()
    found = miner.client.search()
    miner.jobs.set_template(template(parent=b"\x22" * 32))
    assert miner.refuses_share(found) == 21
    miner.jobs.set_template(None)
    assert miner.refuses_share(found) == 21


def test_oldest_job_is_dropped_first() -> None:
    miner = ready()
    first = miner.client.search()
    for _ in range(MAX_SENT_JOBS - 1):
        miner.renew(template())
    assert miner.submit(first) is True
    miner.renew(template())
    assert miner.refuses_share(first) == 21
    ids = [params[0] for method, params in miner.client.told if method == "mining.notify"]
    assert len(set(ids)) == len(ids) == MAX_SENT_JOBS + 1
    assert all(int(job_id, 16) > 0 for job_id in ids)


def test_connections_never_get_the_same_header() -> None:
    cache = JobCache(SeededEntropy(1, "stratum"))
    cache.set_template(template())
    headers = set()
    for number in range(1, 4):
        miner = MinerHarness(cache, extranonce1=number.to_bytes(4, "big")).log_in()
        work = miner.client.work
        assert work is not None
        headers.add(work.header(miner.client.extranonce1, bytes(4), work.time, 0, work.version))
    cache.set_template(template())  # the same template again
    again = MinerHarness(cache, extranonce1=(1).to_bytes(4, "big")).log_in()
    assert again.client.work is not None
    headers.add(again.client.work.header(again.client.extranonce1, bytes(4), again.client.work.time, 0, 1))
    assert len(headers) == 4


def test_miner_gets_work_once_a_template_exists() -> None:
    miner = MinerHarness().log_in()
    assert miner.client.work is None
    miner.renew(template())
    assert miner.client.work is not None


# --- shares


def test_duplicate_share_is_refused() -> None:
    miner = ready()
    found = miner.client.search()
    assert miner.submit(found) is True
    assert miner.refuses_share(found) == 22
    assert miner.registry.total.accepted == 1


def test_difficulty_change_gives_a_job_with_new_headers() -> None:
    """A miner that starts every job at nonce zero would otherwise repeat its shares."""
    miner = ready(password="x")
    roots = set()
    for exponent in range(20, 25):
        miner.call("mining.suggest_difficulty", 2.0**-exponent)
        work = miner.client.work
        assert work is not None
        assert not work.clean
        roots.add(work.coinbase(miner.client.extranonce1, bytes(4)))
    assert len(roots) == 5


@pytest.mark.parametrize("spelling", [str.upper, lambda text: text.lstrip("0") or "0"])
def test_hex_numbers_are_accepted_in_any_case_and_padding(spelling: Callable[[str], str]) -> None:
    miner = ready()
    job_id, extranonce2, time, nonce = miner.client.search().params
    assert miner.call("mining.submit", MINER, job_id, extranonce2.upper(), spelling(time), spelling(nonce)) is True
    assert miner.refuses("mining.submit", MINER, job_id, extranonce2, time, nonce, "0") == 22


def test_low_difficulty_share_is_refused() -> None:
    miner = ready()
    work = miner.client.work
    assert work is not None
    found = miner.client.search(target=2**256, above=int(2**224 / EASY))
    assert [miner.refuses_share(found), miner.refuses_share(found)] == [23, 23]


def test_share_for_the_rounded_difficulty_1_target_is_accepted() -> None:
    """Some miners search for the target 2^224 / d instead of 0xFFFF * 2^208 / d."""
    miner = ready(password=f"d={2.0**-31}")
    found = miner.client.search(target=2**255, above=miner.client.work.share_target if miner.client.work else 0)
    assert miner.submit(found) is True


@pytest.mark.parametrize(
    ("index", "value"),
    [
        (1, "zz"),
        (1, "000000"),
        (1, "00 00 00"),
        (1, "0000000000"),
        (1, 7),
        (2, ""),
        (2, "000000000"),
        (2, None),
        (3, "0x12345678"),
        (3, "-1234567"),
        (0, 5),
        (2, "0"),
        (2, "ffffffff"),
    ],
)
def test_malformed_or_mistimed_share_is_refused(index: int, value: object) -> None:
    miner = ready()
    params: list[Any] = list(miner.client.search().params)
    params[index] = value
    assert miner.refuses("mining.submit", MINER, *params) == 20
    assert miner.refuses("mining.submit", MINER, *params[:3]) == 20
    assert miner.refuses("mining.submit", MINER, *params, "00000000", "00000000") == 20


def test_time_may_be_rolled_within_the_consensus_limits() -> None:
    miner = ready()
    work = miner.client.work
    assert work is not None
    for time, code in [
        (NOW.wall_s + SPEC.max_future_s, None),
        (NOW.wall_s + SPEC.max_future_s + 1, 20),
        (GENESIS_TIME + 1, None),
        (GENESIS_TIME, 20),
    ]:
        miner.client.work = replace(work, time=time)
        found = miner.client.search()
        assert (miner.refuses_share(found) if code else miner.submit(found)) == (code or True)


# --- versions (BIP 310)


def test_versions_are_rolled_inside_the_agreed_mask() -> None:
    miner = MinerHarness()
    miner.jobs.set_template(template(bits=bits_from_target(2**252)))
    granted = miner.call(
        "mining.configure",
        ["version-rolling", "subscribe-extranonce", "info", "a-novelty"],
        {"version-rolling.mask": "00fff000", "version-rolling.min-bit-count": 2},
    )
    assert granted == {
        "version-rolling": True,
        "version-rolling.mask": "00ffe000",
        "subscribe-extranonce": True,
        "info": False,
        "a-novelty": False,
    }
    miner.log_in(password=f"d={EASY}")
    miner.client.mask = 0x00FFE000
    assert miner.submit(miner.client.search(rolled=0x00A00000, target=2**252)) is True
    assert miner.solved[0].block.header.version == 0x00A00001
    assert miner.submit(miner.client.search()) is True, "the sixth parameter may be missing"
    assert miner.refuses_share(miner.client.search(rolled=0x01000000)) == 20
    assert miner.refuses_share(miner.client.search(rolled=0x00000001)) == 20


def test_version_rolling_is_refused_without_an_agreed_mask() -> None:
    miner = ready()
    miner.client.mask = 0x1FFFE000
    assert miner.refuses_share(miner.client.search(rolled=0x2000)) == 20
    for mask in ("00000fff", "no mask", 5):
        granted = miner.call("mining.configure", ["version-rolling"], {"version-rolling.mask": mask})
        assert granted["version-rolling"] is False
    assert miner.call("mining.configure") == {}
    assert miner.call("mining.configure", "version-rolling", 5) == {}


# --- difficulty


def test_share_is_never_harder_than_a_block() -> None:
    miner = ready(password="x", made=template(bits=bits_from_target(2**239)))
    work = miner.client.work
    assert work is not None
    assert work.difficulty < START_DIFFICULTY
    assert work.network_target <= work.share_target <= work.network_target * 1.001
    miner.renew(template(bits=bits_from_target(2**240)))
    assert miner.client.work is not None
    assert miner.client.work.difficulty == pytest.approx(work.difficulty / 2)


def test_share_difficulty_has_a_floor_when_blocks_are_trivial() -> None:
    miner = ready(password="x", made=template(bits=0x207FFFFF))
    assert miner.client.difficulty == START_DIFFICULTY / BUSY_FACTOR
    block = miner.client.search(target=2**254, above=2**253)
    assert miner.submit(block) is True, "but a block counts"
    assert [solved.block.hash for solved in miner.solved] == [block.hash]


def test_difficulty_is_sent_before_its_job() -> None:
    miner = ready(password="x")
    assert miner.client.difficulty == START_DIFFICULTY
    miner.call("mining.suggest_difficulty", 2.0**-20)
    assert [method for method, _ in miner.client.told[-2:]] == ["mining.set_difficulty", "mining.notify"]
    assert miner.client.work is not None
    assert (miner.client.work.difficulty, miner.client.work.clean) == (2.0**-20, False)
    assert miner.refuses("mining.suggest_difficulty", "hard") == 20
    assert miner.refuses("mining.suggest_difficulty") == 20


def test_share_is_checked_against_the_difficulty_of_its_job() -> None:
    miner = ready(password="x")
    miner.call("mining.suggest_difficulty", EASY)
    easy = miner.client.search()
    miner.call("mining.suggest_difficulty", 2.0**-14)
    assert miner.submit(easy) is True
    hard = miner.client.search(target=2**256, above=int(2**224 * 2.0**14))
    assert miner.refuses_share(hard) == 23


def test_whole_difficulties_are_written_without_a_fraction() -> None:
    miner = MinerHarness()
    miner.jobs.set_template(template(bits=bits_from_target(2**180)))
    miner.log_in(password="d=1024")
    assert miner.client.told[0] == ("mining.set_difficulty", [1024])
    assert isinstance(miner.client.told[0][1][0], int)


@pytest.mark.parametrize("password", ["d=0.5", "D=0.5", "x,d=.5", "x d=0.5", "x; diff=0.5;y"])
def test_password_may_set_the_difficulty(password: str) -> None:
    miner = MinerHarness()
    miner.jobs.set_template(template(bits=bits_from_target(2**180)))
    assert miner.log_in(password=password).client.difficulty == 0.5


@pytest.mark.parametrize("password", ["x", "", "d=", "d=0", "d=nan", "d=-5", "x;e=5", "d=1e400", None, 5])
def test_other_passwords_keep_the_default_difficulty(password: Any) -> None:
    miner = MinerHarness()
    miner.jobs.set_template(template(bits=bits_from_target(2**180)))
    assert miner.log_in(password=password).client.difficulty == START_DIFFICULTY


def test_configured_minimum_difficulty_is_applied() -> None:
    miner = MinerHarness()
    miner.jobs.set_template(template(bits=bits_from_target(2**180)))
    granted = miner.call("mining.configure", ["minimum-difficulty"], {"minimum-difficulty.value": 64})
    assert granted == {"minimum-difficulty": True}
    assert miner.call("mining.configure", ["minimum-difficulty"], {"minimum-difficulty.value": -1}) == {
        "minimum-difficulty": False
    }
    assert miner.log_in().client.difficulty == 64
    assert miner.call("mining.configure", ["minimum-difficulty"], {"minimum-difficulty.value": 0}) == {
        "minimum-difficulty": True
    }
    miner.call("mining.suggest_difficulty", 0.5)
    assert miner.client.difficulty == 0.5, "0 means no minimum"


def test_requested_difficulty_applies_even_if_blocks_are_easier() -> None:
    easiest = template(bits=0x207FFFFF)
    assert ready(password="d=2048", made=easiest).client.difficulty == 2048
    miner = MinerHarness()
    miner.jobs.set_template(easiest)
    miner.call("mining.configure", ["minimum-difficulty"], {"minimum-difficulty.value": 2048})
    assert miner.log_in().client.difficulty == 2048


def test_idle_miners_get_an_easier_job() -> None:
    miner = ready(password="x")
    later = Now(NS + RETARGET_WINDOW_S * NS, NOW.wall_s + RETARGET_WINDOW_S)
    before = miner.client.work
    miner.perform(miner.session.tick(later))
    assert miner.client.difficulty < START_DIFFICULTY
    assert miner.client.work is not before


# --- invalid input


def test_garbage_is_tolerated_up_to_the_fault_limit() -> None:
    miner = ready()
    for _ in range(MAX_FAULTS - 1):
        assert miner.send_line(b"GET / HTTP/1.1") == []
    assert miner.ended == []
    miner.send_line(b"{}}")
    assert len(miner.ended) == 1
    assert miner.session.receive(b'{"id":1,"method":"mining.subscribe","params":[]}', NOW) == []


def test_unknown_methods_never_close_the_connection() -> None:
    """Some miners ask for the transactions of every job."""
    miner = ready()
    for _ in range(10 * MAX_FAULTS):
        assert miner.refuses("mining.get_transactions", "1") == 20
    assert miner.submit(miner.client.search()) is True


def test_named_parameters_are_refused_with_a_reason() -> None:
    [answer] = MinerHarness().send_line(b'{"id":3,"method":"mining.subscribe","params":{"agent":"x"}}')
    assert (answer["id"], answer["error"][:2]) == (3, [20, "the parameters must be a list"])


def test_consecutive_invalid_shares_close_the_connection() -> None:
    miner = ready()
    easy = miner.client.search(target=2**256, above=int(2**224 / EASY))
    for _ in range(MAX_BAD_SHARES - 1):
        assert miner.refuses_share(easy) == 23
    assert miner.submit(miner.client.search()) is True
    for _ in range(2 * MAX_BAD_SHARES):
        assert miner.refuses("mining.submit", MINER, "0", "00000000", "00000000", "00000000") == 21
    for _ in range(MAX_BAD_SHARES):
        assert miner.ended == []
        assert miner.refuses_share(easy) == 23
    assert len(miner.ended) == 1


def test_notifications_are_handled_but_not_answered() -> None:
    miner = MinerHarness()
    miner.jobs.set_template(template())
    assert miner.send_line(b'{"id":null,"method":"mining.subscribe","params":[]}') == []
    assert miner.send_line(b'{"method":"nothing"}') == []
    assert miner.send_line(b'{"id":5,"result":true,"error":null}') == []
    messages = miner.send_line(json.dumps({"method": "mining.authorize", "params": [MINER]}).encode())
    assert [message["method"] for message in messages] == ["mining.set_difficulty", "mining.notify"]


json_values = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=20) | st.just(MINER),
    lambda inner: st.lists(inner, max_size=7) | st.dictionaries(st.text(max_size=10), inner, max_size=4),
    max_leaves=12,
)
methods = st.sampled_from(
    [
        "mining.configure",
        "mining.subscribe",
        "mining.authorize",
        "mining.submit",
        "mining.suggest_difficulty",
        "mining.extranonce.subscribe",
        "mining.notify",
    ]
)
calls = st.builds(
    lambda call_id, method, params: json.dumps({"id": call_id, "method": method, "params": params}).encode(),
    json_values,
    methods,
    st.lists(json_values, max_size=7),
)


@settings(max_examples=examples(100), deadline=None)
@given(st.lists(calls | st.binary(max_size=60), max_size=12), st.booleans())
def test_arbitrary_input_gets_only_well_formed_answers(lines: list[bytes], logged_in: bool) -> None:
    miner = ready() if logged_in else MinerHarness()
    for each in lines:
        for message in miner.send_line(each):
            assert "method" in message or set(message) == {"id", "result", "error"}
    assert miner.solved == []
    assert miner.registry.total.accepted == 0
