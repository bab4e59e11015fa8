"""Schedules whose nodes differ in hash rate, strategy or installed version."""

from __future__ import annotations

import shlex
import signal
import stat
import subprocess
import sys
from pathlib import Path

import pytest

from pychain.base.errors import ConfigError
from pychain.base.registry import Plugin
from pychain.devnet.errors import DevnetError
from pychain.devnet.programs import detect_features, write_plain_spec
from pychain.sim.participants import Participant
from pychain.system.identity import identify
from pychain.system.processes import isolated_python
from pychain.testing.runtime import World
from pychain.testing.schedule import Expect, NodePlan, Schedule, Step, parse_schedule
from pychain.testing.session import run

TIMEOUT_S = 60.0
OLD_VERSION_SCRIPT = """#!/bin/sh
# A program that lacks what came after version 0.2.0, encrypted connections included.
case "$*" in
"node --help") {python} -m pychain node --help | sed -E 's/--(plain|allow-slow|stop-on-eof)/--later/' ;;
*--stop-on-eof* | *--allow-slow* | *--plain*) echo "no such option" >&2; exit 2 ;;
*) exec {python} -m pychain "$@" --plain ;;
esac
"""


@pytest.mark.wide
def test_selfish_miner_earns_more_than_its_share() -> None:
    """With 40 % of the hash rate, Eyal and Sirer expect 45 to 50 % of the blocks."""
    steps = [Step(time="150s", stop=True)]
    selfish = NodePlan(3, share=2, strategy="selfish")
    report = run(Schedule(nodes=4, transfers=0, blocks="500ms", node=[selfish], at=steps), seed=1)
    assert report.failures == []
    (miner,) = [miner for miner in report.miners if miner.node == 3]
    assert miner.kept / report.height > miner.found / report.mined
    assert report.tips.popitem()[1] == [0, 1, 2], "the selfish miner must be stopped at the end"


def test_schedule_uses_a_plugin_strategy() -> None:
    class Idle(Participant):
        name = "idle"

        def work(self, work: object) -> None:
            return None

    plugins = [Plugin(Idle)]
    schedule = Schedule(nodes=2, transfers=0, node=[NodePlan(0, strategy="idle")], at=[Step(time="30s", stop=True)])
    assert [miner.node for miner in run(schedule, plugins=plugins).miners] == [1]
    with pytest.raises(ConfigError, match=r"^node\[0\]\.strategy: participant 'idle' is unknown"):
        run(schedule)


@pytest.mark.parametrize(
    ("setting", "world", "message"),
    [
        ("strategy = 'selfish'", "real", "only simulated nodes"),
        ("strategy = 'greedy'", "virtual", "participant 'greedy' is unknown"),
        ("program = 'pychain'", "virtual", "simulated nodes cannot"),
        ("program = './none'", "real", "'./none' was not found"),
    ],
)
def test_unsupported_node_setting_is_refused_with_its_line(setting: str, world: World, message: str) -> None:
    text = f"nodes = 2\n[[node]]\nnode = 0\n\n{setting}"
    with pytest.raises(ConfigError) as error:
        parse_schedule(text, world)
    assert str(error.value).startswith(f"line 5: node[0].{setting.partition(' ')[0]}: {message}")


@pytest.mark.wide
def test_older_installation_joins_a_real_schedule(tmp_path: Path) -> None:
    """A shell script stands in for version 0.2.0. It hides the newer options and runs without encryption."""
    old, network = tmp_path / "pychain", tmp_path / "plain.toml"
    old.write_text(OLD_VERSION_SCRIPT.format(python=shlex.quote(sys.executable)))
    old.chmod(old.stat().st_mode | stat.S_IXUSR)
    write_plain_spec("dev", network)
    program = detect_features(str(old), str(network))
    assert (program.is_plain, program.exits_with_owner) == (True, False)
    node = NodePlan(1, share=2, program=str(old))
    steps = [Step(time="1500ms", stop=True)]
    schedule = Schedule(
        nodes=2, network=str(network), blocks="200ms", node=[node], at=steps, expect=Expect(converged_within="30s")
    )
    report = run(schedule, world="real")
    assert (report.failures, len(report.tips)) == ([], 1)
    assert {miner.node for miner in report.miners} == {0, 1}


def test_detect_features_refuses_a_program_that_is_not_pychain() -> None:
    with pytest.raises(DevnetError, match=r"not pychain 0\.2\.0"):
        detect_features("true", "dev")


def test_guard_kills_its_process_when_the_pipe_closes() -> None:
    with subprocess.Popen(["sleep", "600"]) as guarded:
        identity = identify(guarded.pid)
        assert identity is not None
        command = [*isolated_python("pychain.devnet.guard"), str(identity.pid), identity.started]
        with subprocess.Popen(command, stdin=subprocess.PIPE) as guard:
            assert guard.wait(TIMEOUT_S) == 0, "the guard must continue in a background process"
            assert guarded.poll() is None
        assert guarded.wait(TIMEOUT_S) == -signal.SIGKILL
