"""Tracks how versions 0.2 and 0.3 validate the chain, on a network whose mark for shared accounts is optional now.

Version 0.2 knows no shared accounts, and version 0.3 requires the mark. This file records which blocks they reject,
for the warnings about such peers. It also reviews the branches that 0.3 has disconnected in a stored chain.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from pychain.base.time import Now
from pychain.chain.hashes import hash_hex
from pychain.chain.transaction import SHARED_TYPE
from pychain.ledger.entry import Entry
from pychain.ledger.outcomes import Outcomes
from pychain.ledger.tree import BlockTree
from pychain.ledger.upgrade_record import UpgradeRecord, describe_block_range


class LegacyRules:
    """Records the active blocks that old versions reject."""

    def __init__(self, tree: BlockTree, record: UpgradeRecord, save: Callable[[], None]) -> None:
        """`save` stores `record` after this class has changed it."""
        self._tree = tree
        self._upgrades = tree.rulebook.spec.upgrades
        self._record = record
        self._save = save

    def on_outcomes(self, outcomes: Outcomes, now: Now) -> None:
        """Record the newly connected blocks that versions 0.2 or 0.3 reject, on a network with an optional mark."""
        if not outcomes.tips or self._upgrades.shared_accounts_mark is None:
            return
        record = self._record
        noted = record.unmarked, record.first_shared
        for block in [block for change in outcomes.tips for block in change.connected]:
            assert block.coinbase is not None
            if block.coinbase.height == self._upgrades.optional_mark:
                record.unmarked = None if block.is_marked else block.hash
            if SHARED_TYPE in block.types and self._active_height(record.first_shared) is None:
                record.first_shared = block.hash
        if noted != (record.unmarked, record.first_shared):
            self._save()

    @property
    def first_shared_height(self) -> int | None:
        """The height of the first payment from a shared account, on a network with an optional mark.

        None if no such payment is recorded on the active chain.
        """
        return self._active_height(self._record.first_shared)

    @property
    def is_unmarked(self) -> bool:
        """Whether the active chain has passed the optional mark with a block that lacks it."""
        return self._active_height(self._record.unmarked) is not None

    def peer_warnings(self, of_0_3: int, of_0_2: int, near: int) -> list[str]:
        """Returns the warnings that peers of old versions cannot follow the active chain.

        of_0_3, of_0_2: the numbers of peers with the rules of 0.3, and with those of 0.2 or older.
        near: the highest block height that is close enough for a warning.
        """
        mark, shared = self._upgrades.shared_accounts_mark, self.first_shared_height
        if mark is None:
            return []
        # Each value below is (height, reason) for the first block that old peers reject, or None. `strict` is for
        # version 0.3, and `older` for 0.2 and before.
        payment = None if shared is None else (shared, "has a payment from a shared account")
        early = payment if shared is not None and shared < mark else None
        strict: tuple[int, str] | None
        if self.is_unmarked:
            strict, older = early or (mark, "lacks the mark that they demand"), payment
        else:
            strict, older = early, early or ((mark, "gets a mark that they do not know") if mark <= near else None)
        return [
            f"peers with the rules of pychain {version} cannot follow this chain from block {stop[0]} on, which "
            f"{stop[1]}: {count}. Update them"
            for version, stop, count in (("0.3", strict, of_0_3), ("0.2 or older", older, of_0_2))
            if stop is not None and count
        ]

    def review_cut_branches(self, cut: Iterable[Entry]) -> list[tuple[Entry, str]]:
        """Returns a warning for each branch that 0.3 disconnected for a missing mark that is optional now.

        Such a branch becomes valid again if it is too light to move the tip.

        cut: the first block of each such branch.
        """
        tree, warnings = self._tree, []
        for entry in cut:
            last = max([leaf for leaf in tree.leaves() if leaf.descends_from(entry)], key=tree.weight)
            text = (
                f"pychain 0.3 disconnected {describe_block_range(entry.height, last.height)}, "
                f"because block {entry.height} had no "
                "mark. The mark is optional now, but this node keeps its tip, because other blocks were mined since"
            )
            if tree.outweighs_tip(last):
                text += f". To restore the earlier blocks, run `pychain rpc reconsiderblock {hash_hex(entry.hash)}`"
            elif entry.hash not in self._record.refused and entry.hash not in self._record.invalidated:
                tree.clear_invalid([entry])
            warnings.append((entry, text))
        return warnings

    def _active_height(self, block_hash: bytes | None) -> int | None:
        """Returns the height of a block if it is on the active chain, or None."""
        entry = None if block_hash is None else self._tree.get(block_hash)
        return entry.height if entry is not None and self._tree.tip.descends_from(entry) else None
