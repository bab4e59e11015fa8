"""Results that all hosts of a simulation share: where a function is pure, one answer serves all."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from pychain.base.rolling import RollingSet
from pychain.chain.block import Block
from pychain.chain.spec import ChainSpec
from pychain.chain.transaction import Transfer
from pychain.chain.upgrades import Adopted
from pychain.consensus.rules import RuleError
from pychain.consensus.semantic import ReadTransfer, check_strictly, read_transfers, verify_blocks
from pychain.p2p.messages import Codec

MAX_SHARED_FRAMES = 1024
"""Frames that are kept with their messages: more than spread at one time. Nearly all are small, and none is a large
block."""
MAX_SHARED_RESULTS = 4096
"""The latest results of each kind that are kept."""
TransferReader = Callable[[Sequence[bytes]], Sequence[ReadTransfer]]


class SharedResults:
    """Checks of blocks and transfers, and the reading of messages, each done once for all hosts."""

    def __init__(self, spec: ChainSpec) -> None:
        self._spec = spec
        self._blocks: dict[tuple[bytes, tuple[Adopted, ...]], Block | RuleError] = {}
        """Hosts may have followed different upgrades."""
        self.read_transfers = _shared_reader()
        """As `semantic.read_transfers`."""
        self.codec = Codec(remembered=MAX_SHARED_FRAMES)
        self.verified: RollingSet[bytes] = RollingSet(MAX_SHARED_RESULTS)
        """Transfers whose signatures are valid."""

    def verified_block(self, raw: bytes, height: int, spec: ChainSpec) -> Block | RuleError:
        """The result of `semantic.verify_blocks` for one block."""
        key = raw, spec.upgrades.judging
        result = self._blocks.get(key)
        if result is None:
            (result,) = verify_blocks(spec, [raw], heights=[height])
            self._blocks[key] = result
            if len(self._blocks) > MAX_SHARED_RESULTS:
                del self._blocks[next(iter(self._blocks))]
        return result

    def is_signed(self, transfer: Transfer) -> bool:
        """The strict signature check."""
        if transfer.txid in self.verified:
            return True
        (is_valid,) = check_strictly(self._spec, (transfer,))
        if is_valid:
            self.verified.update((transfer.txid,))
        return is_valid


def _shared_reader() -> TransferReader:
    """`read_transfers`, computed once for each transfer, so that hosts share the transfers as well."""
    known: dict[bytes, ReadTransfer] = {}

    def read(raws: Sequence[bytes]) -> Sequence[ReadTransfer]:
        try:
            return list(map(known.__getitem__, raws))
        except KeyError:
            results = read_transfers(raws)
        known.update(zip(raws, results, strict=True))
        while len(known) > MAX_SHARED_RESULTS:
            del known[next(iter(known))]
        return results

    return read
