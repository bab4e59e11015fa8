"""Conditions of the nodes. Each is a context manager, during which a journey makes some of its moves."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from random import Random

from pychain.system.sleeping import sleep_blocking
from pychain.testing.histories.journal import Step
from pychain.testing.histories.stage import Stage
from pychain.testing.node import Node

BAD_CALLS = (
    ("40 % of the calls fail", 0.4, 0, 0.0),
    ("40 % of the answers are lost", 0.0, 0, 0.4),
    ("25 % of the calls fail, 25 % of the answers are lost, and each call waits 40 ms", 0.25, 40, 0.25),
)
"""Each has its description, and the first three parameters of `dev_misbehave`."""
OUTAGES_S = (0.3, 2.5)
"""The longer outage outlasts a client that retries for a second or two."""
LAGGING_SHARE = 0.5
ENOUGH_BAD_CALLS = 4
MOST_WORK = 4


@contextmanager
def bad_calls(stage: Stage, draw: Random) -> Iterator[None]:
    text, errors, latency_ms, cuts = stage.deal(draw, BAD_CALLS)
    with _misbehaving(stage, draw, text, errors, latency_ms, cuts, 0):
        _work_until_met(stage, draw, Step.FAILED_CALL, Step.LOST_ANSWER)
        yield


@contextmanager
def lagging(stage: Stage, draw: Random) -> Iterator[None]:
    """Half of the calls get the answer of a node that has stopped at the first such call."""
    with _misbehaving(stage, draw, "half of the answers come from a node that is behind", 0, 0, 0, LAGGING_SHARE):
        _work_until_met(stage, draw, Step.OLD_ANSWER)
        yield


def _work_until_met(stage: Stage, draw: Random, *steps: Step) -> None:
    """Give the program work until a few of its calls have met the faults."""
    goal = sum(stage.journal.counts[step] for step in steps) + ENOUGH_BAD_CALLS
    for _ in range(MOST_WORK):
        stage.work(draw)
        if not stage.is_on_fork and (stage.bounds.watch or not stage.can_act):
            stage.mine(draw, 1)
        stage.await_reaction()
        if sum(stage.journal.counts[step] for step in steps) >= goal:
            break


@contextmanager
def _misbehaving(stage: Stage, draw: Random, text: str, *shares: float) -> Iterator[None]:
    seed = draw.randrange(2**30)
    try:
        for node in stage.nodes.network:
            node.call("dev_misbehave", *shares, [], None, seed)
        stage.journal.record(f"from now on, {text}")
        yield
    finally:
        for node in stage.nodes.network.awake:
            node.call("dev_misbehave")
    stage.journal.record("the calls work again")


@contextmanager
def partition(stage: Stage, draw: Random) -> Iterator[None]:
    """The program's node is cut off, and falls behind the others."""
    lone = stage.nodes.draw_used(draw)
    stage.nodes.await_relay()
    with stage.nodes.partitioned(lone, leader=stage.nodes.draw_other(draw, lone)):
        stage.journal.record(f"node {lone.index} is cut off", Step.PARTITION)
        stage.work(draw)
        stage.mine(draw, 1)
        yield
    stage.journal.record(f"node {lone.index} is connected again, and catches up")


@contextmanager
def outage(stage: Stage, draw: Random) -> Iterator[None]:
    """The program's node is killed and comes back. Meanwhile the program gets actions, and other nodes get blocks."""
    nodes, seconds = stage.nodes, stage.deal(draw, OUTAGES_S)
    victim = nodes.draw_used(draw)
    has_others = len(nodes.network) > 1
    nodes.await_relay()
    # Another thread ends the outage, because an action may wait for the node.
    with nodes.divided(nodes.draw_other(draw, victim) if has_others else victim), ThreadPoolExecutor(1) as pool:
        nodes.kill(victim)
        stage.journal.record(f"node {victim.index} is killed, and stays away for {seconds:g} s", Step.OUTAGE)
        back = pool.submit(_restart_later, stage, victim, seconds)
        if has_others:
            stage.payers.pay(draw)
            stage.mine(draw, draw.choice([1, stage.bounds.final_depth + 1]))
        if stage.can_act:
            stage.functions.act(draw)
        back.result()
    stage.journal.record(f"node {victim.index} is back")
    stage.await_reaction()
    yield


def _restart_later(stage: Stage, node: Node, seconds: float) -> None:
    sleep_blocking(seconds)
    stage.nodes.restart(node)
