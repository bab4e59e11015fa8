"""The rule that chooses a miner's slice, on scripted miners."""

import random

import pytest

from pychain.cli.bench.slices import COUNTS, Timing, choose_slice

US, MS = 1_000, 1_000_000


def inline(call_ns, nonce_ns):
    """A miner is a function that returns the time of a call, and whether the calling thread does the work."""
    return lambda count: (call_ns + count * nonce_ns, True)


def elsewhere(call_ns, nonce_ns):
    return lambda count: (call_ns + count * nonce_ns, False)


def with_short_path(limit, short, long):
    return lambda count: (short if count < limit else long)(count)


MINERS = {
    "Python": inline(1 * US, 1_500),
    "ctypes": inline(20 * US, 50),
    "numpy": inline(5 * MS, 300),
    "threads": elsewhere(300 * US, 25),
    "a pool in each call": elsewhere(150 * MS, 750),
    "a pool that needs seconds to start": elsewhere(5_000 * MS, 750),
    "a short path that ends early": with_short_path(64, inline(1 * US, 1_500), elsewhere(2 * MS, 750)),
    "a short path that ends where it pays": with_short_path(4_096, inline(1 * US, 1_500), elsewhere(3 * MS, 750)),
    "a long short path": with_short_path(100_000, inline(1 * US, 1_500), elsewhere(150 * MS, 750)),
    "a short path that is faster": with_short_path(10_000, inline(1 * US, 1_500), elsewhere(100 * US, 1_900)),
    "a short path in Python": with_short_path(1_000, inline(1 * US, 1_500), inline(1 * MS, 300)),
    "64 workers with large chunks": lambda count: (-(-count // (64 * 2**16)) * 2**16 * 1_500, False),
    "arrays that leave the cache": with_short_path(2**14, inline(10 * US, 300), inline(10 * US, 750)),
    "a device": elsewhere(2 * MS, 0.2),
    "a device with a dear launch": elsewhere(100 * MS, 0.02),
}
# Only the one longest call shows that these miners have idle workers, so a slow phase during that call hides them.
MINERS_WITH_IDLE_WORKERS = {
    "8 workers with huge chunks": lambda count: (min(count, 10**6) * -(-count // (8 * 10**6)) * 1_500, False),
    "10 workers with chunks": lambda count: (min(count, 2**16) * -(-count // (10 * 2**16)) * 1_500, False),
}


def time_with(miner, slowdown=lambda: 1, spent=None):
    def time_call(count):
        elapsed_ns, is_alone = miner(count)
        elapsed_ns = round(elapsed_ns * slowdown())
        if spent is not None:
            spent.append(elapsed_ns)
        return Timing(count, elapsed_ns, elapsed_ns, is_alone)

    return time_call


def rate_of(miner, chosen):
    return (chosen.nonces - chosen.quarter) / (miner(chosen.nonces)[0] - (chosen.quarter and miner(chosen.quarter)[0]))


def true_rate(miner):
    return COUNTS[-1] / miner(COUNTS[-1])[0]


@pytest.mark.parametrize("kind", MINERS | MINERS_WITH_IDLE_WORKERS)
def test_slice_has_the_rate_of_a_long_call(kind):
    miner = (MINERS | MINERS_WITH_IDLE_WORKERS)[kind]
    assert rate_of(miner, choose_slice(time_with(miner))) == pytest.approx(true_rate(miner), rel=0.03)


@pytest.mark.parametrize("kind", MINERS)
def test_slow_phases_do_not_spoil_the_slice(kind, run_seed):
    miner, draw = MINERS[kind], random.Random(run_seed)
    for _ in range(10):
        chosen = choose_slice(time_with(miner, lambda: draw.choice([1, 1, 1.2, 1.5])))
        assert rate_of(miner, chosen) == pytest.approx(true_rate(miner), rel=0.1)


@pytest.mark.parametrize("kind", ["Python", "ctypes"])
def test_plain_function_gets_a_slice_that_a_scheduler_rarely_interrupts(kind):
    spent = []
    assert choose_slice(time_with(MINERS[kind], spent=spent)).duration_ns < 1 * MS
    assert sum(spent) < 1_900 * MS


@pytest.mark.parametrize("first_count", [1, 256, 2**20])
def test_compilation_in_one_call_is_not_taken_for_a_long_call(first_count):
    delays = {first_count: 20_000 * MS}
    plain = MINERS["ctypes"]

    chosen = choose_slice(time_with(lambda count: (plain(count)[0] + delays.pop(count, 0), True)))

    assert rate_of(plain, chosen) == pytest.approx(true_rate(plain), rel=0.03)


@pytest.mark.parametrize("call_ns", [1 * US, 5 * MS])
def test_miner_that_needs_no_time_for_its_nonces_has_no_slice(call_ns):
    assert choose_slice(time_with(inline(call_ns, 0))) is None


def test_compilation_for_each_count_does_not_lengthen_the_slice():
    plain, seen = MINERS["ctypes"], set()

    def compile_once(count):
        is_new = count not in seen
        seen.add(count)
        return plain(count)[0] + is_new * 400 * MS, True

    assert choose_slice(time_with(compile_once)).duration_ns < 1 * MS
