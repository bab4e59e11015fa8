"""No fault that the manual offers makes a checker blame a correct node.

`test_excuses` shows that a faulty node is still reported just outside each excuse.
"""

from contextlib import contextmanager
from functools import partial

import pytest

from pychain.base.time import NS
from pychain.sim import DiskFaults, Stage, spec_of
from pychain.sim.stage import GENESIS_WORK
from tests.sim.planted import do_nothing

SPACING_S = 5
DAY_S = 86_400


@contextmanager
def cut(world, host):
    world.cut([host], [each for each in world.hosts.values() if each is not host])
    yield
    world.heal()


@contextmanager
def silence(world, host):
    world.silence(host)
    yield


@contextmanager
def move(world, host):
    world.move(host)
    yield


@contextmanager
def reset_connections(world, host):
    yield
    world.reset_connections(lambda: True)


@contextmanager
def pause(world, host):
    host.pause()
    yield
    host.resume()


@contextmanager
def stop(world, host):
    host.stop()
    yield


@contextmanager
def crash(world, host):
    host.crash()
    yield


@contextmanager
def wrong_clock(world, host, offset_s):
    host.clock_offset_s = offset_s
    yield
    host.clock_offset_s = 0


@contextmanager
def frozen_clock(world, host):
    host.mocked_s = host.now.wall_s
    yield
    host.mocked_s = None


@contextmanager
def fill(world, host):
    host.disk.fill()
    yield
    host.disk.free()


@contextmanager
def damage(world, host):
    for block_hash in host.store.stored()[-3:]:
        host.disk.damage(block_hash)
    host.crash()
    yield


@contextmanager
def tear(world, host):
    world.run_until(lambda: any(batch.bodies for batch in host.store.under_way), limit_s=600)
    host.disk.tear_next_crash()
    host.crash()
    host.start()
    yield


@contextmanager
def slow_disk(world, host, duration):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(host.disk, duration, 12 * NS)
        yield


@contextmanager
def schedule(world, host, faults):
    host.disk.schedule(faults)
    yield
    host.disk.calm()


FAULTS = {
    "cut": cut,
    "silence": silence,
    "move": move,
    "reset_connections": reset_connections,
    "pause": pause,
    "stop": stop,
    "crash": crash,
    "clock ahead": partial(wrong_clock, offset_s=600),
    "clock behind": partial(wrong_clock, offset_s=-DAY_S),
    "mocked_s": frozen_clock,
    "fill": fill,
    "damage": damage,
    "tear_next_crash": tear,
    "commit_ns": partial(slow_disk, duration="commit_ns"),
    "read_ns": partial(slow_disk, duration="read_ns"),
    "damage_s": partial(schedule, faults=DiskFaults(damage_s=3)),
    "fill_s": partial(schedule, faults=DiskFaults(fill_s=3)),
    "slow_s": partial(schedule, faults=DiskFaults(slow_s=3)),
}
"""Each fault lasts for a `with` block. The scenario then starts the host again if it is down."""


def failures_with(fault, seed):
    """Run three miners with payments, and give one of them the fault three times, for different durations."""
    stage = Stage(seed, do_nothing)
    world = stage.open(spec_of(SPACING_S), delay_ms=20)
    stage.inspector.checks_progress = True
    hosts = stage.miners([[], [0], [0, 1]], GENESIS_WORK / SPACING_S)
    world.start()
    traffic = stage.pay(hosts, per_second=0.2)
    world.run_for(0.1)

    # The first duration fits between two rounds of the periodic checks.
    for duration_s in (4.89, 20, 70):
        with fault(world, hosts[-1]):
            world.run_for(duration_s)
        world.start()
        world.run_for(12)

    traffic.is_over = True
    stage.settle(hosts[::-1], SPACING_S)
    stage.close(hosts)
    return stage.failures


@pytest.mark.parametrize("name", ["silence", "move", "clock behind", "tear_next_crash", "commit_ns", "fill"])
def test_fault_raises_no_alarm(name):
    assert failures_with(FAULTS[name], seed=0) == []


@pytest.mark.wide
@pytest.mark.parametrize("name", FAULTS)
def test_each_fault_raises_no_alarm_with_several_seeds(name):
    for seed in range(5):
        assert failures_with(FAULTS[name], seed) == [], f"seed {seed}"
