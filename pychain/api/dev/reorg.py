"""Reorganisations on demand: a competing branch of real blocks, mined here, which becomes active by its work.

Each new block takes the transfers of the block that it replaces, and pays the same miner. Transfers can be left out or
replaced by others of the same account and sequence; what is then impossible, such as the later transfers of that
account, is left out too. Such transfers are not lost: the node takes back into its mempool what is still valid.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import NamedTuple

from pychain.api.backend import Backend
from pychain.api.errors import granted
from pychain.api.services.generate import search_block
from pychain.base.errors import PychainError
from pychain.chain.block import Block, decode_block
from pychain.chain.transaction import Transfer
from pychain.consensus.semantic import coinbase_of
from pychain.consensus.state import Account, Reward, connect_block, decode_undo, maturing_height, reward_of
from pychain.ledger.overlay import AccountLayer
from pychain.ledger.template import template_on
from pychain.ledger.tree import Entry
from pychain.node.requests import INCONCLUSIVE, SubmitBlock

TRIES = 1 << 24
"""Hashes tried for one block, far more than a development network needs."""
MAX_DEPTH = 1_000
"""Blocks of either branch: the old ones are in memory meanwhile."""


MAX_RACE = 16
"""More blocks that the new branch gets if the old one grows while it is made."""


class ReorgError(PychainError):
    """The branch cannot be made, or did not become active."""


class Reorganised(NamedTuple):
    """The result: hashes of the new branch, the lowest first, and the txids that were on the old one and are not on
    it."""

    blocks: list[bytes]
    left_out: list[bytes]


class _Branch:
    """The new branch as it grows: its state, its rewards, and the transfers that still wait for a place."""

    def __init__(self, backend: Backend, fork: Entry) -> None:
        self._backend = backend
        self._fork = fork
        self._rewards: list[Reward] = []
        self.parent = fork
        self.state = AccountLayer(backend.store)
        """The accounts after `parent`."""

    def _matured(self, height: int) -> Reward | None:
        """The reward that the block at a height credits."""
        matures = maturing_height(self._backend.queries.spec, height)
        if matures is None or matures == height:
            return None
        if matures > self._fork.height:
            return self._rewards[matures - self._fork.height - 1]
        return self._backend.store.reward(self._fork.ancestor_hash(matures))

    async def mine(self, transfers: Sequence[Transfer], recipient: bytes) -> Block:
        """The next block, with those of the transfers that are valid there."""
        queries, height = self._backend.queries, self.parent.height + 1
        fitting = valid_transfers(self.state, transfers)
        fees = sum(transfer.fee for transfer in fitting)
        template = template_on(queries.rulebook, self.parent, self._backend.clock.now().wall_s, tuple(fitting), fees)
        if template.early_s:
            raise ReorgError(f"the clock is behind the chain: no block can be valid for {template.early_s} s more")
        block, _ = await search_block(self._backend, template, recipient, TRIES)
        if block is None:
            raise ReorgError(f"no block was found in {TRIES} hashes")
        connection = connect_block(queries.spec, block, height, self.state, self._matured(height))
        self.state.changes.update(connection.changes)
        self._rewards.append(reward_of(connection.coinbase))
        answer = await self._backend.ask(SubmitBlock(block.raw))
        granted(answer)
        entry = queries.entry(block.hash)
        if answer not in (None, INCONCLUSIVE) or entry is None:
            raise ReorgError(f"a block of the new branch was refused: {answer!s}")
        self.parent = entry
        return block


def valid_transfers(state: AccountLayer, transfers: Sequence[Transfer]) -> list[Transfer]:
    """Those of some transfers that are valid one after the other on a state, which stays as it is."""
    trial, fitting = AccountLayer(state), []
    for transfer in transfers:
        sender = trial.account(transfer.sender)
        cost = transfer.amount + transfer.fee
        if transfer.sequence != sender.sequence or cost > sender.balance:
            continue
        trial.changes[transfer.sender] = Account(sender.balance - cost, sender.sequence + 1)
        recipient = trial.account(transfer.recipient)
        trial.changes[transfer.recipient] = Account(recipient.balance + transfer.amount, recipient.sequence)
        fitting.append(transfer)
    return fitting


async def reorganise(
    backend: Backend, depth: int, add: int, drop: Collection[bytes] = (), replace: Sequence[Transfer] = ()
) -> Reorganised:
    """Replace the last `depth` blocks by `depth + add` new ones. `drop`: txids to leave out; `replace`: transfers that
    take the places of those with the same sender and sequence. ReorgError if the new branch does not become active."""
    queries = backend.queries
    tip = queries.tip
    if not 1 <= depth <= min(tip.height, MAX_DEPTH):
        raise ReorgError(f"the depth cannot be {depth}: the chain has {tip.height} blocks, and {MAX_DEPTH} is the most")
    branch = _Branch(backend, tip.ancestor(tip.height - depth))
    old = await _leave(backend, tip, depth, branch.state)
    instead = {(transfer.sender, transfer.sequence): transfer for transfer in replace}
    blocks: list[Block] = []
    for number in range(depth + add):
        replaced = old[min(number, depth - 1)]
        transfers = [
            instead.get((transfer.sender, transfer.sequence), transfer)
            for transfer in (_transfers(replaced) if number < depth else [])
            if transfer.txid not in drop
        ]
        blocks.append(await branch.mine(transfers, coinbase_of(replaced).recipient))
    for _ in range(MAX_RACE):
        if queries.tip is branch.parent:
            break
        blocks.append(await branch.mine((), coinbase_of(old[-1]).recipient))  # the old branch has grown meanwhile
    else:
        raise ReorgError("the new branch did not become active: other blocks keep coming")
    there = {transfer.txid: None for block in blocks for transfer in _transfers(block)}
    left_out = [each.txid for block in old for each in _transfers(block) if each.txid not in there]
    return Reorganised([block.hash for block in blocks], left_out)


async def _leave(backend: Backend, tip: Entry, depth: int, state: AccountLayer) -> list[Block]:
    """The last blocks, the lowest first; `state` becomes that before them."""
    blocks, entry = [], tip
    for _ in range(depth):
        raw = backend.queries.raw_block(entry) or await backend.body(entry.hash)
        undo = backend.store.undo(entry.hash)
        if raw is None or undo is None or entry.parent is None:
            raise ReorgError("the blocks to replace are no longer stored")
        state.changes.update(decode_undo(undo))
        blocks.append(decode_block(raw))
        entry = entry.parent
    return blocks[::-1]


def _transfers(block: Block) -> list[Transfer]:
    return [transaction for transaction in block.transactions if isinstance(transaction, Transfer)]
