"""Journeys: work for the program, and the blocks that take its payments to their last confirmation.

A journey is a generator that yields after each move, and has at least three moves. The program then reacts, and a
condition may begin or end. All but `plain` have a fault of the payers or the miners on the way.
"""

from collections.abc import Callable, Generator, Sequence
from contextlib import suppress
from random import Random

from pychain.base.text import counted
from pychain.testing.changes import SignedTransfer
from pychain.testing.errors import RpcError
from pychain.testing.histories.bounds import Fault, name_account
from pychain.testing.histories.journal import Step
from pychain.testing.histories.stage import Stage

type Moves = Generator[None]
type Journey = Callable[[Stage, Random], Moves]

FLOODS = ((120, 10, 12), (20, 70, 60))
"""The payments, actions and blocks of a flood. They exceed the usual sizes of pages, and an account's pending limit."""


def plain(stage: Stage, draw: Random) -> Moves:
    stage.work(draw)
    yield
    yield from confirm(stage, draw)


def confirm(stage: Stage, draw: Random) -> Moves:
    """Mine the pending transfers, and then the blocks that make them final, in two or three moves."""
    remaining = max(stage.bounds.final_depth - 1, 1)
    stage.mine(draw, 1)
    yield
    if remaining > 1 and draw.random() < 0.5:  # stop one block short, where a program that counts wrongly acts
        stage.mine(draw, remaining - 1)
        yield
        remaining = 1
    stage.mine(draw, remaining + draw.choice([0, 0, 1]))
    yield


def reward(stage: Stage, draw: Random) -> Moves:
    """A watched account gets the rewards for the rest of the round."""
    stage.payers.watched_miner = miner = draw.choice(stage.bounds.watch)
    stage.journal.record(f"{name_account(miner)} mines from now on")
    yield from plain(stage, draw)


def flood(stage: Stage, draw: Random) -> Moves:
    most_payments, most_actions, blocks = stage.deal(draw, FLOODS)
    stage.work(draw)
    yield
    counts = stage.journal.counts.copy()
    with stage.journal.summarising():
        for _ in range(most_payments if stage.bounds.watch or not stage.functions.actions else 0):
            stage.payers.pay(draw)
        for _ in range(most_actions if stage.can_act else 0):
            stage.functions.act(draw)
        stage.mine(draw, blocks)
    added = stage.journal.counts - counts
    work = f"{counted(added[Step.PAYMENT], 'payment')}, {counted(added[Step.ACTION] + added[Step.RETRY], 'action')}"
    stage.journal.record(f"a flood of {work} and {blocks} blocks", Step.FLOOD)
    yield
    stage.mine(draw, stage.bounds.final_depth)
    yield


def bump(stage: Stage, draw: Random) -> Moves:
    """Senders replace some pending transfers."""
    stage.work(draw)
    stage.payers.pay(draw)  # the history may be unable to sign for the program's own transfers
    yield
    pending, replaced = stage.nodes.list_pending(), []
    for rival, text in stage.payers.draw_rivals(draw, pending).items():
        with suppress(RpcError):
            stage.nodes.changes.replace_pending(stage.nodes.leader.index, rival.hex)
            stage.journal.record(text, Step.REPLACEMENT)
            replaced += [each for each in pending if each.is_replaced_by(rival)]
    yield
    _sometimes_revive(stage, draw, replaced, "replaced")
    yield from confirm(stage, draw)


def drop(stage: Stage, draw: Random) -> Moves:
    """All nodes drop a pending transfer, and no node gets it back."""
    stage.work(draw)
    yield
    dropped: list[SignedTransfer] = []
    if pending := _await_pending(stage):
        first = draw.choice(pending)
        dropped = [each for each in pending if each.sender == first.sender and each.sequence >= first.sequence]
        stage.nodes.changes.drop(first.txid)
        later = f", and {counted(len(dropped) - 1, 'later one')} of its sender" if len(dropped) > 1 else ""
        stage.journal.record(f"the nodes drop the pending transfer {_describe(first)}{later}", Step.DROP, len(dropped))
    yield
    _sometimes_revive(stage, draw, dropped, "dropped")
    yield from confirm(stage, draw)


def leave_out(stage: Stage, draw: Random) -> Moves:
    """Miners pass over the pending transfers."""
    stage.work(draw)
    yield
    count = draw.choice([1, 2, stage.bounds.final_depth + 2, 12])
    pending = _await_pending(stage)
    with stage.journal.summarising():
        for _ in range(count):
            stage.mine(draw, 1, txs=[])
    text = f"{counted(count, 'empty block')}, with {counted(len(pending), 'transfer')} pending"
    stage.journal.record(text, Step.PASSED_OVER, len(pending))
    yield
    yield from confirm(stage, draw)


def _sometimes_revive(stage: Stage, draw: Random, removed: Sequence[SignedTransfer], how: str) -> None:
    """Every second time, let a miner that still has the first of these transfers mine it."""
    if Fault.LEAVE_OUT in stage.bounds.without or not stage.deal(draw, (how, "")) or not removed:
        return
    transfer = removed[0]
    mined = stage.nodes.call("getaccount", transfer.sender)["next_sequence"]
    earlier = [each for each in stage.nodes.list_pending() if each.sender == transfer.sender]
    txs = [*[each.hex for each in earlier if each.sequence < transfer.sequence], transfer.hex]
    if mined <= transfer.sequence:
        with suppress(RpcError):  # its sender lacks the coins by now
            stage.mine(draw, 1, txs, f", with the {how} transfer {_describe(transfer)}")
            stage.journal.counts[Step.REVIVAL] += 1


def _await_pending(stage: Stage) -> Sequence[SignedTransfer]:
    """Returns the pending transfers, after the program has had the time to send one."""
    if not (pending := stage.nodes.list_pending()):
        stage.await_reaction()
        pending = stage.nodes.list_pending()
    return pending


def _describe(transfer: SignedTransfer) -> str:
    return f"{transfer.txid[:8]} of {transfer.amount:,}"
