"""The model of a slow link: a fixed delay, a random one, and what TCP sends again."""

from __future__ import annotations

from pychain.base.entropy import Random
from pychain.base.links import MIN_RESEND_NS, PACKET_BYTES, link_delay_ns


def test_lag_and_jitter() -> None:
    below = Random(1).below
    assert link_delay_ns(100, 7_000, 0, 0, below) == 7_000
    delays = [link_delay_ns(100, 7_000, 50, 0, below) for _ in range(1000)]
    assert (min(delays), max(delays)) == (7_000, 7_049)


def test_lost_packets() -> None:
    """One packet of five is lost, again and again: 0.25 waits in the mean. Of three packets at least one is lost in
    61 of 125 cases, and what is sent again is one."""
    below, count = Random(1).below, 20_000
    one, three = (
        sum(link_delay_ns(size, 0, 0, 0.2, below) for _ in range(count)) / count / MIN_RESEND_NS
        for size in (PACKET_BYTES, 2 * PACKET_BYTES + 1)
    )
    assert abs(one - 0.25) < 0.02
    assert abs(three - 61 / 125 * 1.25) < 0.03
