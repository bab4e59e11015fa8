"""The active chain as a test's statements read it. Each block is fetched only once."""

from collections import defaultdict
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple


class MinedTransfer(NamedTuple):
    """A transfer or a block reward in the active chain. `History.transfers` returns them.

    txid: the id of the transfer, or of the coinbase.
    sender: an address, or None for a reward.
    recipient: an address.
    amount: in base units. A reward includes the fees of its block.
    fee: in base units.
    memo: the memo, which is empty for a reward.
    sequence: the sender's nonce, or None for a reward.
    height: the height of its block.
    block: the hash of its block.
    confirmations: 1 if its block is the tip.
    """

    txid: str
    sender: str | None
    recipient: str
    amount: int
    fee: int
    memo: bytes
    sequence: int | None
    height: int
    block: str
    confirmations: int


class _Block(NamedTuple):
    hash: str
    transfers: list[MinedTransfer]
    """With the reward first. Their `confirmations` are not set."""


class ChainView:
    """A copy of the active chain, without the genesis block."""

    def __init__(self, genesis_hash: str) -> None:
        self._blocks = [_Block(genesis_hash, [])]
        self._heights = {genesis_hash: 0}
        self._by_recipient: defaultdict[str, list[MinedTransfer]] = defaultdict(list)
        self._by_sender: defaultdict[str | None, list[MinedTransfer]] = defaultdict(list)

    def update(self, call: Callable[..., Any]) -> None:
        """Follow the node that `call` reaches to its tip."""
        wanted, added = call("getbestblockhash"), []
        while wanted not in self._heights:
            block = call("getblock", wanted, 2)
            added.append(_Block(wanted, [_read_transfer(each, block) for each in block["tx"]]))
            wanted = block["previousblockhash"]
        while self._blocks[-1].hash != wanted:
            self._disconnect_tip()
        for each in reversed(added):
            self._connect(each)

    def _connect(self, block: _Block) -> None:
        self._heights[block.hash] = len(self._blocks)
        self._blocks.append(block)
        for transfer in block.transfers:
            self._by_recipient[transfer.recipient].append(transfer)
            self._by_sender[transfer.sender].append(transfer)

    def _disconnect_tip(self) -> None:
        block = self._blocks.pop()
        del self._heights[block.hash]
        for transfer in block.transfers:
            self._by_recipient[transfer.recipient].pop()
            self._by_sender[transfer.sender].pop()

    def select(self, to: str | None, sender: str | None, confirmations: int, rewards: bool) -> list[MinedTransfer]:
        """Returns the transfers that match, oldest first. None matches any address."""
        beyond_tip = len(self._blocks)
        return [
            MinedTransfer(*each[:-1], beyond_tip - each.height)
            for each in self._list_candidates(to, sender)
            if beyond_tip - each.height >= confirmations
            and (rewards or each.sender is not None)
            and sender in (None, each.sender)
        ]

    def _list_candidates(self, to: str | None, sender: str | None) -> Iterator[MinedTransfer]:
        if to is not None:
            return iter(self._by_recipient.get(to, ()))
        if sender is not None:
            return iter(self._by_sender.get(sender, ()))
        return (each for block in self._blocks for each in block.transfers)


def _read_transfer(fields: dict[str, Any], block: dict[str, Any]) -> MinedTransfer:
    return MinedTransfer(
        txid=fields["txid"],
        sender=fields.get("sender"),
        recipient=fields["recipient"],
        amount=fields["amount"],
        fee=fields.get("fee", 0),
        memo=bytes.fromhex(fields.get("memo", "")),
        sequence=fields.get("sequence"),
        height=block["height"],
        block=block["hash"],
        confirmations=0,
    )
