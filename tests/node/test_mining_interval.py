"""Development networks mine one block a second, whoever mines, unless the operator sets another interval."""

from __future__ import annotations

from itertools import pairwise

import pytest

from pychain import native
from pychain.chain.address import encode_address
from pychain.chain.spec import ChainSpec, packaged_spec
from pychain.consensus.rulebook import Rulebook
from pychain.ledger.template import BlockTemplate
from pychain.node.config import NodeConfig
from pychain.node.events import NewTip
from pychain.node.requests import Answer, GetTemplate, SubmitBlock
from pychain.sim.host import Host
from pychain.sim.world import World
from pychain.wallet.keys import dev_key
from tests.support.networks import quick_spec

DEV = packaged_spec("dev")
MINER = dev_key(9).public_key
ADDRESS = encode_address(DEV.hrp, MINER)
HASH_RATE = 200
"""Hashes a second. At the difficulty of the dev network, this would give a hundred blocks a second."""


def single_node(
    spec: ChainSpec = DEV, interval_s: float | None = None, *, mine: bool = True, seed: int = 1
) -> tuple[World, Host]:
    world = World(Rulebook(spec), seed)
    config = NodeConfig(world.rulebook, mine_interval_s=interval_s)
    host = world.add("lone", config=config, mine_to=MINER if mine else None, hash_rate=HASH_RATE)
    world.start()
    return world, host


def height(host: Host) -> int:
    return host.node.queries.tip.height


def solve(host: Host, template: Answer, extra: int = 0) -> bytes:
    assert isinstance(template, BlockTemplate)
    coinbase = template.coinbase(MINER, extra.to_bytes(32, "big"))
    nonce, _ = native.search(template.header_prefix(coinbase, template.time), template.target, 0, 2**32)
    assert nonce is not None
    return template.block(coinbase, template.time, nonce).raw


# --- the built-in miner


@pytest.mark.parametrize(
    ("interval_s", "min_height", "max_height"), [(None, 90, 110), (1, 70, 130), (5, 8, 35), (0, 1_000, 20_000)]
)
def test_built_in_miner_keeps_the_interval(interval_s: float | None, min_height: int, max_height: int) -> None:
    world, host = single_node(interval_s=interval_s)
    world.run_for(100 if interval_s != 0 else 20)
    assert min_height <= height(host) <= max_height
    assert host.api.call("getmininginfo")["interval"] == (1 if interval_s is None else interval_s or None)


def test_retargeting_network_has_no_mining_interval() -> None:
    _, host = single_node(quick_spec())
    assert host.api.call("getmininginfo")["interval"] is None


@pytest.mark.wide
def test_several_miners_share_the_interval_and_rarely_fork() -> None:
    world = World(Rulebook(DEV), 3)
    names = [f"n{number}" for number in range(5)]
    config = NodeConfig(world.rulebook)
    hosts = [
        world.add(name, names[:index], mine_to=MINER, hash_rate=HASH_RATE, config=config)
        for index, name in enumerate(names)
    ]
    world.start()
    world.run_for(100)
    assert 85 <= height(hosts[0]) <= 117
    reorganisations = [event for event in hosts[0].events if isinstance(event, NewTip) and event.disconnected]
    assert len(reorganisations) < 30


def test_paced_mining_is_reproducible_from_the_seed() -> None:
    tips = []
    for _ in range(2):
        world, host = single_node(seed=7)
        world.run_for(20)
        tips.append(host.node.queries.tip.hash)
    assert tips[0] == tips[1]


def test_generated_blocks_are_not_paced() -> None:
    world, host = single_node(mine=False)
    before_ns = world.heap.now_ns
    assert len(host.api.call("generatetoaddress", 100, ADDRESS)) == 100
    assert world.heap.now_ns - before_ns < 10**9
    host.api.call("dev_automine", 0.1)
    world.run_for(10)
    assert height(host) > 180


# --- external miners


def test_external_miner_is_slowed_to_the_interval() -> None:
    world, host = single_node(mine=False)
    times = []
    for _ in range(20):
        template = host.api.call("getblocktemplate")
        assert template["height"] == height(host) + 1
        raw_block = solve(host, ask_and_wait(world, host, GetTemplate()))
        assert host.api.call("submitblock", raw_block.hex()) is None
        times.append(world.heap.now_ns / 1e9)
    gaps = [after - before for before, after in pairwise(times)]
    assert min(gaps) >= 0.9
    assert sum(gaps) / len(gaps) < 1.3


def ask_and_wait(world: World, host: Host, request: GetTemplate | SubmitBlock) -> Answer:
    answers: list[Answer] = []
    host.ask(request, answers.append)
    world.run_until(lambda: bool(answers), 10)
    return answers[0]


def test_blocks_submitted_without_getblocktemplate_are_not_paced() -> None:
    """This is how programs submit a chain of their own."""
    world, host = single_node(mine=False)
    before_ns = world.heap.now_ns
    for _ in range(20):
        assert host.api.call("submitblock", solve(host, ask_and_wait(world, host, GetTemplate())).hex()) is None
    assert world.heap.now_ns - before_ns < 10**9


def test_only_the_first_block_on_a_parent_is_delayed() -> None:
    world, host = single_node(mine=False)
    template = ask_and_wait(world, host, GetTemplate())
    first, second = solve(host, template, 1), solve(host, template, 2)
    answers: dict[str, Answer] = {}
    host.ask(SubmitBlock(first, is_paced=True), lambda answer: answers.update(first=answer))
    host.ask(SubmitBlock(first, is_paced=True), lambda answer: answers.update(again=answer))
    host.ask(SubmitBlock(second, is_paced=True), lambda answer: answers.update(second=answer))
    assert answers == {"again": "duplicate-inconclusive", "second": "inconclusive"}
    world.run_for(3)
    assert answers["first"] is None
    assert height(host) == 1


def test_delayed_block_is_answered_when_the_tip_changes() -> None:
    world, host = single_node(mine=False)
    answers: list[Answer] = []
    host.ask(SubmitBlock(solve(host, ask_and_wait(world, host, GetTemplate())), is_paced=True), answers.append)
    host.api.call("generatetoaddress", 1, ADDRESS)
    world.run_for(0.5)
    assert answers == ["inconclusive"]


@pytest.mark.parametrize("end", ["stop", "invalid"])
def test_delayed_block_is_answered_at_a_stop_or_when_it_is_invalid(end: str) -> None:
    world, host = single_node(mine=False)
    raw = solve(host, ask_and_wait(world, host, GetTemplate()))
    answers: list[Answer] = []
    host.ask(SubmitBlock(raw[:-1] if end == "invalid" else raw, is_paced=True), answers.append)
    assert answers == []
    if end == "stop":
        host.stop()
    world.run_for(3)
    assert len(answers) == 1
    assert answers[0] is not None
