"""Recordings are complete, agree with the run, and are bounded in size."""

import asyncio
import math
from pathlib import Path
from typing import Any
from urllib.request import urlopen

import msgspec
import pytest

from pychain.cli.netview import serve_devnet_view
from pychain.consensus.rulebook import Rulebook
from pychain.devnet.keys import node_address
from pychain.devnet.network import Devnet, Plan
from pychain.netview import recording as recordings
from pychain.netview.devnet import DevnetRecorder, record_devnets
from pychain.netview.recording import (
    BlockKnown,
    Carried,
    LinkChanged,
    NodeChanged,
    RecordedEvent,
    Recording,
    TipChanged,
)
from pychain.netview.simulated import SimulationRecorder
from pychain.sim.play import play
from pychain.sim.scenarios import SCENARIOS
from pychain.sim.world import World
from tests.api.node import SPEC
from tests.api.simulated import START, mine
from tests.daemon.process import TIMEOUT_S
from tests.devnet.test_devnet_faults import DEV, generate, on_devnet
from tests.netview.recorded import recorded
from tests.support.waiting import async_wait_until


def test_block_hops_lead_from_the_miner_to_every_node() -> None:
    """A hop is the delivery of a block. It starts at a node that has the block, and ends at a node that lacks it."""
    run = recorded("race", blocks=8, nodes=5)
    nodes, blocks = run.of_kind("node"), run.of_kind("block")
    tip_blocks = {block for node in range(len(nodes)) for _, each, block, _ in run.of_kind("tip") if each == node}
    assert len(nodes) == 5
    assert len(tip_blocks) > 8
    for number, (at_s, _, _, _, finder) in enumerate(blocks):
        reached = {finder}
        for arrived_s, sent_s, source, target, _ in (hop for hop in run.of_kind("hop") if hop[4] == number):
            assert at_s <= sent_s < arrived_s
            assert source in reached
            assert target not in reached
            reached.add(target)
        assert len(reached) == 5


def test_recording_does_not_change_the_run() -> None:
    plain = play(SCENARIOS.named("partition"), 1, {"blocks": 5, "transfers": 0}).report
    run = recorded("partition", blocks=5, transfers=0)
    assert run.report == plain
    states = [state for _, _, _, state in run.of_kind("link")]
    assert states.count("cut") == 2
    assert states[-1] == "open", "the partition must be healed at the end"


def test_recording_has_each_crash_and_restart() -> None:
    run = recorded("churn", blocks=10, up=10, transfers=0)
    states = [state for _, _, state in run.of_kind("state")]
    assert "down" in states
    assert states.count("down") == states.count("running")


def hops_through_outages(recording: Recording) -> list[dict[str, Any]]:
    """Returns the hops that were under way for a whole second while their link was cut or their target was stopped."""
    outages: dict[frozenset[str], list[list[float]]] = {}
    for row in [*recording.rows("link"), *recording.rows("state")]:
        spans = outages.setdefault(frozenset(row[key] for key in ("one", "other", "node") if key in row), [])
        if spans:
            spans[-1][1] = min(spans[-1][1], row["at"])
        if row["state"] in ("cut", "paused", "down"):
            spans.append([row["at"], math.inf])
    return [
        hop
        for hop in recording.rows("hop")
        for subject in ({hop["source"], hop["target"]}, {hop["target"]})
        for start_s, end_s in outages.get(frozenset(subject), [])
        if min(end_s, hop["at"]) - max(start_s, hop["sent"]) >= 1
    ]


def two_hosts() -> tuple[World, Recording]:
    """Returns a recorded simulation of the connected hosts `a` and `b`."""
    world, recording = World(Rulebook(SPEC), seed=1, start_wall_s=START), Recording("two")
    world.add("a")
    world.add("b", connect=["a"])
    world.start()
    world.run_for(5)
    SimulationRecorder(world, recording).start()
    return world, recording


def test_simulated_block_sets_out_only_when_its_link_is_restored() -> None:
    world, recording = two_hosts()
    world.network.cut(["a"], ["b"])
    mine(world.hosts["a"], 3)
    world.run_for(10)
    assert [row["height"] for row in recording.rows("block")] == [0, 1, 2, 3]
    world.network.heal()
    world.run_for(10)

    assert [row["height"] for row in recording.rows("hop")] == [1, 2, 3]
    assert hops_through_outages(recording) == []


def test_simulated_crash_is_recorded_at_once() -> None:
    world, recording = two_hosts()
    world.hosts["a"].crash()
    assert [(row["node"], row["state"]) for row in recording.rows("state")] == [("a", "down")]


def test_long_recording_drops_old_hops_but_keeps_every_block_and_tip(monkeypatch: pytest.MonkeyPatch) -> None:
    """A reader that is up to date gets only the new events. A reader whose position was dropped gets the whole
    recording.
    """
    monkeypatch.setattr(recordings, "MAX_HAPPENINGS", 100)
    recording = Recording("long", live=True)
    for number in range(400):
        height = number // 10
        block = recording.block(number, f"{height:x}", height, f"{height - 1:x}")
        recording.add(Carried(number, number, 0, 1, block))
        recording.add(TipChanged(number, number % 2, block, 0))
        if number == 20:
            old_cursor = recording.count
    recent = msgspec.json.decode(recording.since(recording.count - 2))
    assert [each[0] for each in recent["happenings"]] == ["hop", "tip"]
    assert not recent["whole"]
    everything = msgspec.json.decode(recording.since(old_cursor))
    kinds = [each[0] for each in everything["happenings"]]
    assert everything["whole"]
    assert kinds.count("block") == 40
    assert (kinds.count("tip"), 2 <= kinds.count("hop") < 400) == (400, True)


@pytest.mark.timeout(120)
def test_devnet_recorder_follows_links_tips_and_kills(tmp_path: Path) -> None:
    seen: list[RecordedEvent] = []

    async def record_devnet(devnet: Devnet) -> None:
        recording = Recording("devnet", live=True)
        recording.add = seen.append  # type: ignore[method-assign]
        recorder = DevnetRecorder(devnet.plan.directory, DEV, recording)
        recorder_task = asyncio.create_task(recorder.run())

        async def wait_for_events(*wanted: tuple[type[RecordedEvent], object]) -> None:
            """Wait until each of these events was recorded. An event is given as its class and its fields after the
            time.
            """

            def has_all() -> bool:
                assert not recorder_task.done()
                return all(
                    any(isinstance(each, kind) and msgspec.structs.astuple(each)[1:] == fields for each in seen)
                    for kind, fields in wanted
                )

            await async_wait_until(has_all)

        # The fields of TipChanged are the node, the number of the block, and the depth of the reorganisation.
        await wait_for_events((LinkChanged, (0, 1, "open")), (TipChanged, (0, 0, 0)), (TipChanged, (1, 0, 0)))
        # Over an open link, node 1 could report the block before node 0, which sends it before it has stored it.
        await devnet.cut(0, 1)
        await generate(devnet, index=0, blocks=1)
        await wait_for_events((LinkChanged, (0, 1, "cut")), (TipChanged, (0, 1, 0)))
        await devnet.heal()
        await wait_for_events((TipChanged, (1, 1, 0)))
        (hop,) = [each for each in seen if isinstance(each, Carried) and each.block == 1]
        assert (hop.source, hop.target) == (0, 1)
        await devnet.cut(0, 1)
        await generate(devnet, index=1, blocks=3)
        await wait_for_events((TipChanged, (1, 4, 0)))
        await devnet.kill(1)
        await wait_for_events((NodeChanged, (1, "down")))
        assert [each.height for each in seen if isinstance(each, BlockKnown)] == [0, 1, 2, 3, 4]
        recorder_task.cancel()
        await asyncio.gather(recorder_task, return_exceptions=True)

    on_devnet(tmp_path, 2, record_devnet)


@pytest.mark.wide
def test_devnet_recorder_has_a_hop_for_each_block_that_wins_after_a_partition(tmp_path: Path) -> None:
    async def record_devnet(devnet: Devnet) -> None:
        recording = Recording("devnet", live=True)
        recorder_task = asyncio.create_task(DevnetRecorder(devnet.plan.directory, DEV, recording).run())

        def heights() -> dict[str, int]:
            return {row["node"]: row["height"] for row in recording.rows("tip")}

        await async_wait_until(lambda: len(heights()) == 3)
        await devnet.partition([[0], [1], [2]])
        await generate(devnet, index=1, blocks=1)
        await generate(devnet, index=0, blocks=60)
        await async_wait_until(lambda: heights()["node0"] == 60 and heights()["node1"] == 1)

        # The blocks reach node2 only through node1.
        await devnet.link(1, 2)
        await devnet.link(0, 1)
        await async_wait_until(lambda: set(heights().values()) == {60})

        hops = {(row["source"], row["target"], row.get("height")) for row in recording.rows("hop")}
        assert hops >= {(*pair, height) for pair in [("node0", "node1"), ("node1", "node2")] for height in range(1, 61)}
        recorder_task.cancel()
        await asyncio.gather(recorder_task, return_exceptions=True)

    on_devnet(tmp_path, 3, record_devnet)


@pytest.mark.wide
def test_devnet_blocks_wait_for_a_cut_link_and_for_a_stopped_node(tmp_path: Path) -> None:
    async def record_devnet(devnet: Devnet) -> None:
        recording = Recording("devnet", live=True)
        recorder_task = asyncio.create_task(DevnetRecorder(devnet.plan.directory, DEV, recording).run())

        async def wait_for_heights(*wanted: int) -> None:
            tips = {f"node{index}": height for index, height in enumerate(wanted)}
            await async_wait_until(lambda: {row["node"]: row["height"] for row in recording.rows("tip")} == tips)

        await wait_for_heights(0, 0, 0)
        await devnet.partition([[0]])
        await devnet.kill(2)
        await async_wait_until(lambda: recording.rows("state"))
        # The blocks pay node0, although it cannot have mined them.
        await devnet.nodes[1].client.call("generatetoaddress", 2, node_address(DEV, 0))
        await wait_for_heights(0, 2, 0)
        outage_s = recording.now_s + 1.5
        await async_wait_until(lambda: recording.now_s > outage_s)
        await devnet.restart(2)
        await wait_for_heights(0, 2, 2)
        await devnet.heal()
        await wait_for_heights(2, 2, 2)

        assert hops_through_outages(recording) == []
        assert [row["finder"] for row in recording.rows("block")[1:]] == ["node1", "node1"]
        assert {row["target"] for row in recording.rows("hop") if row.get("height") == 2} == {"node0", "node2"}
        recorder_task.cancel()
        await asyncio.gather(recorder_task, return_exceptions=True)

    on_devnet(tmp_path, 3, record_devnet)


@pytest.mark.wide
def test_devnet_node_keeps_a_client_that_a_recorder_takes_during_close(tmp_path: Path) -> None:
    async def take_during_close(devnet: Devnet) -> None:
        node = devnet.nodes[0]
        await node.client.call("getblockcount")
        closing = asyncio.create_task(node.close())
        await asyncio.sleep(0)

        taken = node.client
        await closing

        assert node.client is taken  # otherwise nobody would close it

    on_devnet(tmp_path, 1, take_during_close)


@pytest.mark.wide
def test_devnet_view_shows_stopped_nodes_as_down_and_follows_the_next_devnet(tmp_path: Path) -> None:
    def read_events(url: str, kind: str) -> list[Any]:
        """Returns the fields after the time of each event of a kind."""
        with urlopen(f"{url}recording", timeout=TIMEOUT_S) as response:
            return [fields for tag, _, *fields in msgspec.json.decode(response.read())["happenings"] if tag == kind]

    async def wait_for_events(url: str, kind: str, wanted: list[Any]) -> None:
        async def is_recorded() -> bool:
            return sorted(await asyncio.to_thread(read_events, url, kind)) == wanted

        await async_wait_until(is_recorded)

    async def run() -> None:
        first, second = (Devnet(Plan(tmp_path / "devnet", "dev", DEV, count)) for count in (2, 1))
        await first.start()
        async with serve_devnet_view(tmp_path / "devnet", DEV) as (_, url):
            try:
                await wait_for_events(url, "tip", [[0, 0, 0], [1, 0, 0]])
            finally:
                await first.stop()
            await wait_for_events(url, "state", [[0, "down"], [1, "down"]])
            await wait_for_events(url, "link", [[0, 1, "closed"], [0, 1, "open"]])

            await second.start(fresh=True)
            try:
                await wait_for_events(url, "node", [["node0", second.nodes[0].api]])
                await wait_for_events(url, "tip", [[0, 0, 0]])
                await wait_for_events(url, "state", [])
            finally:
                await second.stop()

    asyncio.run(run())


@pytest.mark.wide
def test_invented_headers_get_no_invented_height() -> None:
    blocks = recorded("swarm", seed=4).of_kind("block")
    heights = {block_hash: height for _, block_hash, height, *_ in blocks}
    # Only the genesis block is not recorded.
    assert [height for _, _, height, parent, _ in blocks if heights.get(parent, 0) != height - 1] == []


@pytest.mark.wide
def test_revert_to_before_the_first_block_begins_a_new_recording(tmp_path: Path) -> None:
    async def record_devnet(devnet: Devnet) -> None:
        client, recording = devnet.nodes[0].client, Recording("devnet", live=True)
        snapshot = await client.call("dev_snapshot")
        await generate(devnet, index=0, blocks=60)
        recorder_task = asyncio.create_task(record_devnets(devnet.plan.directory, DEV, recording))
        await async_wait_until(lambda: recording.rows("tip"))

        await client.call("dev_revert", snapshot)
        await generate(devnet, index=0, blocks=2)

        await async_wait_until(lambda: [row["height"] for row in recording.rows("block")] == [0, 1, 2])
        recorder_task.cancel()
        await asyncio.gather(recorder_task, return_exceptions=True)

    on_devnet(tmp_path, 1, record_devnet)
