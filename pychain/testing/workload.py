"""The payments of a run: sent by the funded keys in turn, followed into blocks, and sent again if a node lost them."""

from __future__ import annotations

from typing import NamedTuple

from pychain.chain.hashes import hash_hex
from pychain.testing.errors import RpcError, UnansweredError
from pychain.testing.networks import LOAD_AMOUNT, Network
from pychain.testing.node import Node
from pychain.wallet.keys import DEV_KEYS

MAX_WALK = 1_000
"""Blocks searched after a reorganisation."""


class _Sent(NamedTuple):
    raw: str
    at_s: float


class Payments:
    """Each key uses sequences of its own, so no transfer ever replaces another."""

    def __init__(self, net: Network) -> None:
        self._net = net
        self._sequences = [0] * DEV_KEYS
        self._sent: dict[str, _Sent] = {}
        self._searched: dict[str, None] = {}
        self.confirmed_s: dict[str, float] = {}
        """From sending a transfer to its first block, by txid."""

    def __len__(self) -> int:
        return len(self._sent)

    def pay(self, now_s: float) -> None:
        """One transfer, from the next key, through a node that stays the same as long as it runs."""
        awake = self._net.awake
        key = len(self._sent) % DEV_KEYS
        if not awake:
            return
        node = awake[key % len(awake)]
        transfer = node.wallet(key).transfer(node.wallet((key + 1) % DEV_KEYS), LOAD_AMOUNT, self._sequences[key])
        self._sequences[key] += 1
        self._sent[hash_hex(transfer.txid)] = _Sent(transfer.raw.hex(), now_s)
        _offer(node, transfer.raw.hex())

    def follow(self, node: Node, tip: str, now_s: float) -> None:
        """Look for transfers in the blocks that are new since the last time."""
        block_hash: str | None = tip
        for _ in range(MAX_WALK):
            if block_hash is None or block_hash in self._searched:
                return
            self._searched[block_hash] = None
            block = node.call("getblock", block_hash, 1)
            for txid in block["tx"]:
                if txid in self._sent and txid not in self.confirmed_s:
                    self.confirmed_s[txid] = now_s - self._sent[txid].at_s
            block_hash = block.get("previousblockhash")

    def send_again(self, node: Node) -> int:
        """Offer a node all transfers that are not on its chain, as wallets do; returns their number."""
        waiting = [txid for txid in self._sent if not _is_mined(node, txid)]
        for txid in waiting:
            _offer(node, self._sent[txid].raw)
        return len(waiting)


def _offer(node: Node, raw: str) -> None:
    """Send a transfer; one that is refused now is offered again at the end."""
    try:
        node.call("sendrawtransaction", raw)
    except (RpcError, UnansweredError):
        return


def _is_mined(node: Node, txid: str) -> bool:
    try:
        return int(node.call("getrawtransaction", txid, True).get("confirmations", 0)) > 0
    except RpcError:
        return False
