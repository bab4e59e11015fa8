"""Recordings are complete, agree with the run, and are bounded in size."""

from __future__ import annotations

import asyncio
from pathlib import Path

import msgspec
import pytest

from pychain.devnet.network import Devnet
from pychain.sim.play import play
from pychain.sim.scenarios import SCENARIOS
from pychain.testing.netview import recording as recordings
from pychain.testing.netview.devnet import DevnetRecorder
from pychain.testing.netview.recording import (
    BlockKnown,
    Carried,
    LinkChanged,
    NodeChanged,
    RecordedEvent,
    Recording,
    TipChanged,
)
from tests.devnet.test_devnet_faults import DEV, generate, on_devnet
from tests.support.waiting import async_wait_until
from tests.testing.netview.recorded import recorded


def test_block_hops_lead_from_the_miner_to_every_node() -> None:
    run = recorded("race", blocks=8, nodes=5)
    nodes, blocks = run.of_kind("node"), run.of_kind("block")
    final = {block for node in range(len(nodes)) for _, each, block, _ in run.of_kind("tip") if each == node}
    assert len(nodes) == 5
    assert len(final) > 8
    for number, (at_s, _, _, _, finder) in enumerate(blocks):
        has_it = {finder}
        for arrived_s, sent_s, source, target, _ in (hop for hop in run.of_kind("hop") if hop[4] == number):
            assert at_s <= sent_s < arrived_s
            assert source in has_it
            assert target not in has_it
            has_it.add(target)
        assert len(has_it) == 5


def test_recording_does_not_change_the_run() -> None:
    plain = play(SCENARIOS.named("partition"), 1, {"blocks": 5, "transfers": 0}).report
    run = recorded("partition", blocks=5, transfers=0)
    assert run.report == plain
    states = [state for _, _, _, state in run.of_kind("link")]
    assert states.count("cut") == 2
    assert states[-1] == "open", "the parts are connected again"


def test_power_cuts_are_recorded() -> None:
    run = recorded("churn", blocks=10, up=10, transfers=0)
    states = [state for _, _, state in run.of_kind("state")]
    assert "down" in states
    assert states.count("down") == states.count("running")


def test_long_recording_drops_old_events_but_keeps_every_block(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(recordings, "MAX_HAPPENINGS", 100)
    recording = Recording("long", live=True)
    for number in range(400):
        height = number // 10
        block = recording.block(number, f"{height:x}", height, f"{height - 1:x}")
        recording.add(Carried(number, number, 0, 1, block))
        recording.add(TipChanged(number, number % 2, block, 0))
        if number == 20:
            late = recording.count
    now = msgspec.json.decode(recording.since(recording.count - 2))
    assert [each[0] for each in now["happenings"]] == ["hop", "tip"]
    assert not now["whole"]
    everything = msgspec.json.decode(recording.since(late))
    kinds = [each[0] for each in everything["happenings"]]
    assert everything["whole"]
    assert kinds.count("block") == 40
    assert 2 <= kinds.count("tip") < 150


@pytest.mark.timeout(120)
def test_devnet_recorder_follows_links_tips_and_kills(tmp_path: Path) -> None:
    seen: list[RecordedEvent] = []

    async def watch(devnet: Devnet) -> None:
        recording = Recording("devnet", live=True)
        recording.add = seen.append  # type: ignore[method-assign]
        recorder = DevnetRecorder(devnet.plan.directory, DEV, recording)
        following = asyncio.create_task(recorder.run())

        async def comes(*wanted: tuple[type[RecordedEvent], object]) -> None:
            def has_all() -> bool:
                assert not following.done()
                return all(
                    any(isinstance(each, kind) and msgspec.structs.astuple(each)[1:] == fields for each in seen)
                    for kind, fields in wanted
                )

            await async_wait_until(has_all)

        await comes((LinkChanged, (0, 1, "open")), (TipChanged, (0, 0, 0)), (TipChanged, (1, 0, 0)))
        await generate(devnet, 0, 1)
        await comes((TipChanged, (1, 1, 0)))
        (journey,) = [each for each in seen if isinstance(each, Carried) and each.block == 1]
        assert (journey.source, journey.target) == (0, 1)
        await devnet.cut(0, 1)
        await comes((LinkChanged, (0, 1, "cut")))
        await generate(devnet, 1, 3)
        await comes((TipChanged, (1, 4, 0)))
        await devnet.kill(1)
        await comes((NodeChanged, (1, "down")))
        assert [each.height for each in seen if isinstance(each, BlockKnown)] == [0, 1, 2, 3, 4]
        following.cancel()
        await asyncio.gather(following, return_exceptions=True)

    on_devnet(tmp_path, 2, watch)
