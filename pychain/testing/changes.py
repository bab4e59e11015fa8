"""The changes that injected faults and drawn histories make on nodes. They use only the nodes' API."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any, NamedTuple

from pychain import native
from pychain.chain.hashes import hash_hex
from pychain.chain.header import HEADER_BYTES
from pychain.testing.errors import RpcError
from pychain.testing.wallet import Wallet

NONCES = 2**32
_NONCE = slice(HEADER_BYTES - 4, HEADER_BYTES)


class SignedTransfer(NamedTuple):
    """A transfer as a node has reported it, with its bytes in `hex`."""

    txid: str
    sender: str
    recipient: str
    amount: int
    fee: int
    sequence: int
    memo: bytes
    hex: str

    @classmethod
    def from_json(cls, fields: dict[str, Any]) -> SignedTransfer:
        return cls(*[fields[name] for name in cls._fields])._replace(memo=bytes.fromhex(fields["memo"]))

    def is_replaced_by(self, other: SignedTransfer) -> bool:
        return (self.sender, self.sequence) == (other.sender, other.sequence)


def sign_replacement(
    sender: Wallet, old: SignedTransfer, to: str, amount: int, memo: bytes, added_fee: int
) -> SignedTransfer:
    """Returns a transfer with the sequence of `old` and a higher fee, such as a fee bump or a double spend."""
    fee = old.fee + added_fee
    new = sender.transfer(to, amount, old.sequence, fee=fee, memo=memo)
    return SignedTransfer(hash_hex(new.txid), old.sender, to, amount, fee, old.sequence, memo, new.raw.hex())


class Mining(NamedTuple):
    """A node's automatic mining: the call that starts it, and the call that stops it."""

    node: int
    address: str
    start: tuple[Any, ...]
    stop: tuple[Any, ...]


class Changes:
    """Changes all nodes of a network in the same way, so that they agree at once.

    call: calls a method on a node.
    count: returns the number of nodes.
    """

    def __init__(self, call: Callable[..., Any], count: Callable[[], int]) -> None:
        self._call = call
        self._count = count
        self._undone: list[str] = []

    @property
    def _nodes(self) -> range:
        return range(self._count())

    # --- blocks

    def replace_tip(self, block_hash: str, raw: str) -> None:
        """Make a block at the tip's height the new tip, so that the chain gets no higher."""
        self._undone.append(self._call(0, "getbestblockhash"))
        for node in self._nodes:
            self._call(node, "submitblock", raw)
            self._call(node, "preciousblock", block_hash)

    def submit_blocks(self, blocks: Sequence[str]) -> None:
        """Give all nodes the blocks of a branch that has lost, in hex. A node may have them already."""
        for node in self._nodes:
            for raw in blocks:
                self._call(node, "submitblock", raw)

    def mine_tip_again(self) -> None:
        """Replace the tip with a block that differs only in its nonce."""
        tip = self._call(0, "getbestblockhash")
        raw = bytearray.fromhex(self._call(0, "getblock", tip, 0))
        target = int(self._call(0, "getblockheader", tip)["target"], 16)
        start = int.from_bytes(raw[_NONCE], "little") + 1
        nonce, _ = native.search(raw[:HEADER_BYTES], target, start, NONCES - start)
        assert nonce is not None, "a test's blocks need few hashes"
        raw[_NONCE] = nonce.to_bytes(4, "little")
        self.replace_tip(hash_hex(native.sha256d(raw[:HEADER_BYTES])), raw.hex())

    def bar_undone_blocks(self) -> None:
        """Keep the undone blocks from winning again, as they could after a restart or the test's `invalidateblock`."""
        while self._undone:
            block_hash = self._undone.pop()
            for node in self._nodes:
                with suppress(RpcError):
                    self._call(node, "invalidateblock", block_hash)

    # --- transfers

    def pending(self, node: int) -> dict[str, str]:
        """Returns the transfers that a node would mine next, in hex by txid."""
        return {each["txid"]: each["data"] for each in self._call(node, "getblocktemplate")["transactions"]}

    def submit(self, transfers: Sequence[str]) -> None:
        """Submit transfers to all nodes. A node may have them already, or a later form of them."""
        for node in self._nodes:
            for raw in transfers:
                with suppress(RpcError):
                    self._call(node, "sendrawtransaction", raw, 0)

    def replace_pending(self, node: int, raw: str) -> None:
        """Replace a pending transfer on all nodes. Raises RpcError if `node` refuses the replacement."""
        self._call(node, "sendrawtransaction", raw, 0)
        self.submit([raw])

    def drop(self, txid: str) -> None:
        for node in self._nodes:
            with suppress(RpcError):  # it has not reached this node
                self._call(node, "droptransaction", txid)

    # --- automatic mining

    def automatic_mining(self, nodes: Sequence[int]) -> list[Mining]:
        """Returns the ways in which these nodes mine by themselves."""
        found = []
        for node in nodes:
            if (automine := self._call(node, "dev_automine"))["mode"] != "off":
                start = "dev_automine", automine["interval"] or automine["mode"], automine["address"]
                found.append(Mining(node, automine["address"], start, ("dev_automine", "off")))
            if (miner := self._call(node, "getmininginfo"))["mining"]:
                address = miner["miningaddress"]
                found.append(Mining(node, address, ("setmining", address), ("setmining", None)))
        return found

    def start_mining(self, ways: Sequence[Mining]) -> None:
        for mining in ways:
            self._call(mining.node, *mining.start)

    @contextmanager
    def mining_stopped(self) -> Iterator[None]:
        """Stop automatic mining during the block, which would otherwise make an undone block deeper than one."""
        ways = self.automatic_mining(self._nodes)
        for mining in ways:
            self._call(mining.node, *mining.stop)
        try:
            yield
        finally:
            self.start_mining(ways)
