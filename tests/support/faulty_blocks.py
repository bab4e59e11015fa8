"""Hypothesis strategies for blocks with at most one fault, for differential tests.

A block is built from its parent's bytes only, so the parent may be invalid.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from hypothesis import strategies as st

from pychain.consensus.specification.branch import median_time
from pychain.consensus.specification.encoding import Reader
from pychain.consensus.specification.headers import Header, read_header
from pychain.consensus.specification.network import read_network
from pychain.consensus.specification.retarget import next_bits
from pychain.testing.conformance import wire
from pychain.testing.conformance.forge import FEES, MINER, Forged, forge, genesis
from pychain.testing.conformance.keys import signer
from pychain.testing.conformance.network import Network

SIGNERS = [signer(name) for name in ("alice", "bob", "carol")]
FUNDS = 1000
HARDER_BITS = 0x201FFFFF

Fault = Callable[["DrawnBlock", "World", list[bytes]], dict[str, Any]]
"""Takes the parent, the world and the transfers, and returns the arguments of `forge` that cause the fault."""


class World:
    """A network, the reference's reading of its spec, and the initial time of the clock."""

    def __init__(self, network: Network, clock: int) -> None:
        self.network = network
        self.specified = read_network(network.toml())
        self.clock = clock


class DrawnBlock:
    """A forged block and the state of its branch.

    headers: the headers of the branch, ending with this block's.
    sequences: the number of transfers of each signer on the branch.
    raw: the bytes to submit, which may have another body than the block.
    about: a description for failure messages.
    """

    def __init__(
        self, block: Forged, headers: tuple[Header, ...], sequences: dict[bytes, int], raw: bytes, about: str
    ) -> None:
        self.block = block
        self.headers = headers
        self.sequences = sequences
        self.raw = raw
        self.about = about

    def __repr__(self) -> str:
        return f"<{self.about}>"


def root(network: Network) -> DrawnBlock:
    block = genesis(network)
    return DrawnBlock(block, (read_header(Reader(block.header)),), {}, block.raw, block.name)


def _draw_transfers(draw: st.DrawFn, network: Network, sequences: dict[bytes, int]) -> list[bytes]:
    """Draw signed transfers with correct sequences. Their senders may lack the funds."""
    raws = []
    for _ in range(draw(st.integers(0, 2))):
        sender, recipient = draw(st.sampled_from(SIGNERS[:2])), draw(st.sampled_from(SIGNERS))
        amount, fee = draw(st.integers(0, FUNDS // 4)), draw(st.integers(0, 5))
        sequence = sequences.get(sender.key, 0)
        raws.append(sender.transfer(network.genesis_hash, sequence, recipient.key, amount, fee))
        sequences[sender.key] = sequence + 1
    return raws


def _pay(network: Network, sequence: int, amount: int, fee: int = 0, memo: bytes = b"") -> bytes:
    return SIGNERS[0].transfer(network.genesis_hash, sequence, SIGNERS[1].key, amount, fee, memo)


def _with_transfer(make: Callable[[Network, int], bytes]) -> Fault:
    """Returns a fault that appends one transfer. `make` builds it from the network and the sender's next sequence."""

    def fault(parent: DrawnBlock, world: World, transfers: list[bytes]) -> dict[str, Any]:
        key = SIGNERS[0].key
        earlier = sum(transfer[1:33] == key for transfer in transfers)
        return {"transfers": [*transfers, make(world.network, parent.sequences.get(key, 0) + earlier)]}

    return fault


def _with_arguments(arguments: dict[str, Any]) -> Fault:
    return lambda parent, world, transfers: arguments


def _wrong_reward(change: int) -> Fault:
    """Returns a fault in which the coinbase claims `change` more than the subsidy and the fees."""

    def fault(parent: DrawnBlock, world: World, transfers: list[bytes]) -> dict[str, Any]:
        fees = sum(int.from_bytes(transfer[FEES[transfer[0]]], "little") for transfer in transfers)
        return {"claim": world.network.subsidy(parent.block.height + 1) + fees + change}

    return fault


def _with_coinbases(count: int) -> Fault:
    def fault(parent: DrawnBlock, world: World, transfers: list[bytes]) -> dict[str, Any]:
        height = parent.block.height + 1
        rewards = [wire.coinbase(height, MINER, 0, bytes([number]) * 32) for number in range(count)]
        return {"transactions": [*rewards, *(transfers or [_pay(world.network, sequence=0, amount=1)])]}

    return fault


def _forged_signature(network: Network, sequence: int) -> bytes:
    pay = _pay(network, sequence, 1)
    return pay[:-64] + bytes([pay[-64] ^ 1]) + pay[-63:]


FAULTS: dict[str, Fault] = {
    "none": _with_arguments({}),
    "high-hash": _with_arguments({"solved": False}),
    "bad-diffbits": lambda parent, world, transfers: {"bits": _other_bits(next_bits(world.specified, parent.headers))},
    "time-too-old": lambda parent, world, transfers: {"time": median_time(parent.headers)},
    "time-before-start": lambda parent, world, transfers: {"time": world.network.start_time - 1},
    "time-too-new": lambda parent, world, transfers: {"time": world.clock + world.network.max_future_s + 1},
    "bad-txnmrklroot": _with_arguments({"root": bytes(32)}),
    "bad-cb-missing": _with_coinbases(0),
    "bad-cb-multiple": _with_coinbases(2),
    "bad-cb-length": _with_arguments({"extra": bytes(101)}),
    "bad-cb-height": lambda parent, world, transfers: {"height": parent.block.height},
    "too little claimed": _wrong_reward(-1),
    "too much claimed": _wrong_reward(1),
    "bad-tx-memo-length": _with_transfer(lambda network, sequence: _pay(network, sequence, 1, memo=bytes(513))),
    "bad-tx-sequence-limit": _with_transfer(lambda network, sequence: _pay(network, 2**64 - 1, 1)),
    "bad-tx-amount-overflow": _with_transfer(lambda network, sequence: _pay(network, sequence, 2**64 - 1, 1)),
    "bad-tx-signature": _with_transfer(_forged_signature),
    "a sequence too late": _with_transfer(lambda network, sequence: _pay(network, sequence + 1, 1)),
    "a sequence again": _with_transfer(lambda network, sequence: _pay(network, max(0, sequence - 1), 1)),
    "bad-tx-balance": _with_transfer(lambda network, sequence: _pay(network, sequence, 2**63)),
}
"""The faults, by the code of the rule that they break or by a description."""

BODIES: dict[str, Callable[[Forged], bytes]] = {
    "its own": lambda block: block.raw,
    "cut": lambda block: block.raw[:-1],
    "padded": lambda block: block.raw + b"\0",
    "of another block": lambda block: block.with_body([wire.coinbase(block.height, MINER, 0)]),
    "mutated": lambda block: block.with_body([*block.transactions, block.transactions[-1]]),
    "empty": lambda block: block.with_body([]),
}
"""The ways to encode a block for submission."""


def _other_bits(expected: int) -> int:
    return expected - 1 if expected == HARDER_BITS else HARDER_BITS


@st.composite
def blocks_with_faults(draw: st.DrawFn, world: World, parents: Sequence[DrawnBlock], number: int) -> DrawnBlock:
    """Draw a block on one of the last `parents`.

    Most blocks extend the very last one, are valid, and are sent intact.
    """
    parent = draw(st.sampled_from([*parents[-4:], parents[-1], parents[-1]]))
    fault = draw(st.sampled_from(["none"] * 3 * len(FAULTS) + sorted(FAULTS)))
    sequences = dict(parent.sequences)
    transfers = _draw_transfers(draw, world.network, sequences)
    earliest = max(parent.block.time + 1, world.network.start_time)
    choices: dict[str, Any] = {
        "transfers": transfers,
        "miner": draw(st.sampled_from(SIGNERS)).key,
        "time": earliest + draw(st.integers(0, 3 * world.network.spacing_s)),
        "bits": next_bits(world.specified, parent.headers),
    }
    choices |= FAULTS[fault](parent, world, transfers)
    block = forge(world.network, f"b{number}", parent.block, **choices)
    body = draw(st.sampled_from(["its own"] * 5 * len(BODIES) + sorted(BODIES)))
    header = read_header(Reader(block.header))
    about = f"{block.name} on {parent.block.name}, fault: {fault}, body: {body}"
    return DrawnBlock(block, (*parent.headers, header), sequences, BODIES[body](block), about)
