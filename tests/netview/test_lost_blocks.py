"""The view's lost blocks are those that the nodes report, however long the recording is and whenever it begins."""

import asyncio
import random

import pytest

from pychain.consensus.rulebook import Rulebook
from pychain.devnet.keys import node_address
from pychain.netview.devnet import DevnetRecorder
from pychain.netview.recording import Recording
from pychain.netview.simulated import SimulationRecorder
from pychain.sim.world import World
from tests.api.node import SPEC
from tests.api.simulated import START, mine
from tests.devnet.test_devnet_faults import DEV, generate, on_devnet, wait_for_tip
from tests.integration.explorer.browser import DESKTOP
from tests.netview.test_view_page import forked, grow, pause_at, read_card, showing
from tests.support.waiting import async_wait_until

READ_MODEL = """
    const [{ Model }, response] = await Promise.all([import("/js/model.js"), fetch("/recording")]);
    const news = await response.json();
    const [whole, stepwise] = [new Model(), new Model()];
    whole.append(news);
    for (const happening of news.happenings) stepwise.append({ ...news, whole: false, happenings: [happening] });
    return [whole, stepwise].map((model) => {
        const { stale, lowest } = model.at(Infinity);
        return [model.blocks.filter((block) => block.lane !== 0).map((block) => block.hash).sort(), stale, lowest];
    });
"""
"""Returns what the page shows at the end, if it is opened then, and if it has been open all the time."""


@pytest.fixture
def browser(chromium):
    chromium.view(DESKTOP)
    yield chromium
    chromium.console_messages()


def list_lost_blocks(call):
    """Returns the height of each block that a node has on a side branch, by hash."""
    lost = {}
    for tip in call("getchaintips"):
        block_hash = tip["hash"]
        for depth in range(tip["branchlen"]):
            lost[block_hash] = tip["height"] - depth
            block_hash = call("getblockheader", block_hash)["previousblockhash"]
    return lost


def assert_view_shows(browser, recording, lost, last_lost):
    """The view must have all of `lost` from its first height on, and `last_lost` at any rate."""
    with showing(browser, recording):
        for hashes, stale, lowest in browser.js(f"return (async () => {{ {READ_MODEL} }})()"):
            expected = sorted(each for each, height in lost.items() if height >= lowest)
            assert (hashes, stale) == (expected, len(expected))
            assert last_lost <= set(hashes)


def draw_rounds(draw):
    """Returns the blocks of each node in each of three partitions, and the partition in which the view is opened."""
    return [draw.sample([0, 1, 5, 60, 70], 3) for _ in range(3)], draw.randrange(3)


@pytest.mark.parametrize("case", range(4))
def test_lost_blocks_of_a_simulation_are_the_nodes_side_branches(browser, run_seed, case):
    rounds, opening = draw_rounds(random.Random(f"{run_seed} {case}"))
    world, recording = World(Rulebook(SPEC), seed=case, start_wall_s=START), Recording("drawn")
    for name, earlier in (("a", []), ("b", ["a"]), ("c", ["a", "b"])):
        world.add(name, connect=earlier)
    world.start()
    world.run_for(5)
    hosts = list(world.hosts.values())
    for number, counts in enumerate(rounds):
        world.network.cut(["a"], ["b", "c"])
        world.network.cut(["b"], ["c"])
        mined = [mine(host, count) if count else [] for host, count in zip(hosts, counts, strict=True)]
        if number == opening:
            SimulationRecorder(world, recording).start()
            last_lost = {each for blocks in sorted(mined, key=len)[:-1] for each in blocks}
        world.network.heal()
        world.run_for(60)
    assert len({host.api.call("getbestblockhash") for host in hosts}) == 1

    lost = {each: height for host in hosts for each, height in list_lost_blocks(host.api.call).items()}
    assert_view_shows(browser, recording, lost, last_lost)


@pytest.mark.parametrize("is_healed_first", [False, True])
def test_lost_blocks_of_a_devnet_are_the_nodes_side_branches(browser, run_seed, is_healed_first, tmp_path):
    counts = random.Random(f"{run_seed} {is_healed_first}").sample([5, 60, 70], 3)
    recording, lost = Recording("drawn", live=True), {}

    async def record(devnet):
        await wait_for_tip(devnet, (0, 1, 2), await generate(devnet, 0, 30))
        await devnet.partition([[0], [1], [2]])
        # All blocks pay node0, which must not be taken for their miner.
        payee = node_address(DEV, 0)
        mined = [
            await node.client.call("generatetoaddress", n, payee) for node, n in zip(devnet.nodes, counts, strict=True)
        ]
        *losing, winning = sorted(mined, key=len)
        lost.update({each: height for blocks in losing for height, each in enumerate(blocks, 31)})

        async def heal():
            await devnet.heal()
            await wait_for_tip(devnet, (0, 1, 2), winning[-1])

        if is_healed_first:
            await heal()
        task = asyncio.create_task(DevnetRecorder(devnet.plan.directory, DEV, recording).run())
        await async_wait_until(lambda: len({row["node"] for row in recording.rows("tip")}) == 3)
        await heal()
        await async_wait_until(lambda: recording.gaps.find_wanted() is None)
        await async_wait_until(lambda: sum(row["height"] == 100 for row in recording.rows("tip")) == 3)
        tips = [tip for node in devnet.nodes for tip in await node.client.call("getchaintips")]
        assert {tip["hash"] for tip in tips if tip["status"] == "valid-fork"} == {blocks[-1] for blocks in losing}
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)

    on_devnet(tmp_path, 3, record)

    assert {row["finder"] for row in recording.rows("block")} == {None}
    assert_view_shows(browser, recording, lost, set(lost))


def test_early_fork_stays_a_fork_after_thousands_of_blocks(browser):
    recording = forked()
    recording.live = False
    grow(recording, 40, 1, ["a0", "b1", "b2", "b3"])
    grow(recording, 100, 0, [f"b{height}" for height in range(3, 2_500)])
    with showing(browser, recording):
        browser.one("#details h2")
        pause_at(browser, 0.5)
        assert [each.get_attribute("data-lane") for each in browser.find(".branches canvas")] == ["0", "1"]
        assert read_card(browser, 1, lane=1) == ["competing", "a2"]


def test_number_of_stale_blocks_is_unknown_until_the_branches_are_joined(browser):
    recording = forked()
    grow(recording, 40, 1, ["b4", "b5"])
    with showing(browser, recording):
        browser.until(lambda: "stale blocksunknown" in browser.texts("#figures div"))
