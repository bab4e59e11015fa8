"""Strangers that lie, or promise what they do not keep, from many addresses."""

from __future__ import annotations

import itertools
from contextlib import ExitStack, suppress

import pytest

from pychain.testing.chainspec.forge import forge, genesis
from tests.integration.adversary.victim import NETWORK, Victim
from tests.support.puppet import BLOCK, grow, hello
from tests.support.wire_client import WireClient

SOURCES = tuple(f"127.0.{group}.1" for group in range(8))


def test_who_sends_a_byte_now_and_then(victim: Victim) -> None:
    """Inside a frame that never ends, so no pong comes either."""
    with ExitStack() as stack:
        slow = [stack.enter_context(victim.stranger(source)) for source in SOURCES]
        for stranger in slow:
            stranger.send((300_000).to_bytes(4, "big"))
        for _ in range(20):
            for stranger in slow:
                stranger.send(b"\x0f")
        victim.check()


@pytest.mark.parametrize("time", [0, 2**32 - 1, 2**64 - 1])
def test_who_says_that_it_is_another_time(victim: Victim, time: int) -> None:
    """The node's own clock alone counts: a block of the present stays valid."""
    with ExitStack() as stack:
        for source in SOURCES:
            liar = stack.enter_context(WireClient(victim.daemon.p2p, source=source))
            liar.send(hello(NETWORK.genesis_hash, nonce=next(_NONCES), time=time))
            liar.until("hello")
        victim.check()


def test_who_shows_headers_of_low_work_and_falls_silent(victim: Victim) -> None:
    """Those of more work: `tests/node/test_withheld_blocks.py`."""
    branch = grow(NETWORK, genesis(NETWORK), victim.tip.height, "low")
    with ExitStack() as stack:
        for source in SOURCES:
            silent = stack.enter_context(victim.stranger(source))
            silent.say("headers", [block.header for block in branch])
        victim.check()


def test_who_announces_a_block_first_and_never_serves_it(victim: Victim) -> None:
    """Somebody else has it, and gets to serve it."""
    block = forge(NETWORK, "withheld", victim.tip)
    with ExitStack() as stack:
        for source in SOURCES:
            stack.enter_context(victim.stranger(source)).say("headers", [block.header])
        honest = stack.enter_context(victim.stranger("127.0.0.9"))
        honest.say("headers", [block.header])
        while honest.until("want").fields != [BLOCK, [block.hash]]:
            pass
        honest.say("block", block.raw)
        victim.daemon.until(lambda: victim.daemon.rpc("getbestblockhash") == block.hash[::-1].hex())
        victim.tip = block
        victim.check()


def test_who_sends_invalid_blocks(victim: Victim) -> None:
    """Each its own, which claims too much."""
    with ExitStack() as stack:
        for number, source in enumerate(SOURCES):
            stranger = stack.enter_context(victim.stranger(source))
            greedy = forge(NETWORK, f"greedy {number}", victim.tip, claim=2**60)
            with suppress(ConnectionError):
                stranger.say("block", greedy.raw)
        victim.check()


_NONCES = itertools.count(1_000_000)
