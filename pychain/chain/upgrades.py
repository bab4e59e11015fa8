"""Upgrades: rules that a running chain adopts from a height on, as the table `[upgrades]` of its spec names them.

Genesis does not commit to the table, so every chain can have one. The block at an upgrade's height carries a mark in
its coinbase: a digest of all upgrades up to there. Who has another table, or none, refuses that block, and who has this
one refuses every other block there. So the branches exclude each other, whichever has more work.

One mark can be optional. Version 0.3 activated shared accounts on the packaged networks at a marked height. These
networks now have them from block 1, and `shared_accounts_mark` keeps the old mark for the chains and nodes of 0.3.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from functools import cached_property
from itertools import groupby
from typing import Any, NamedTuple

import msgspec

from pychain import native

MAX_UPGRADES = 32
"""Heights with new rules in a spec: nodes tell each other of them all."""


@dataclass(frozen=True)
class NewRetarget:
    """A retarget rule that takes over. It sees a chain that begins at the block before: that has its first bits, unless
    `bits` sets others (0: it does not)."""

    rule: str
    params: dict[str, int]
    half_life_s: int
    bits: int = 0


@dataclass(frozen=True)
class Upgrade:
    """One rule that changes at a height: the largest block, the retarget rule, or whether there are shared accounts."""

    height: int
    max_block_bytes: int = 0
    retarget: NewRetarget | None = None
    shared_accounts: bool = False

    def described(self) -> dict[str, Any]:
        """The fields that its mark covers, defaults included."""
        if self.shared_accounts:
            return {"height": self.height, "shared_accounts": True}
        if self.retarget is None:
            return {"height": self.height, "max_block_bytes": self.max_block_bytes}
        new = self.retarget
        fields = {"bits": new.bits, "half_life_s": new.half_life_s, "params": new.params, "rule": new.rule}
        return {"height": self.height, "retarget": fields}


class HeightRules(NamedTuple):
    """The rules of one height. transaction_types: those that a block may have; all others belong to later versions.
    retarget: the name of the rule that demands the block's bits. mark: the beginning of its coinbase's extra, where an
    upgrade begins."""

    max_block_bytes: int
    transaction_types: bytes
    retarget: str
    mark: bytes = b""


class Adopted(NamedTuple):
    """A height with new rules, and the digest of all upgrades up to there."""

    height: int
    digest: bytes


_SHARED_FROM_THE_START = Upgrade(1, shared_accounts=True)
SHARED_FROM_THE_START = Adopted(1, native.sha256d(b"shared accounts"))


@dataclass(frozen=True)
class Upgrades:
    """All upgrades of a chain, lowest first; those of one height in the order of `Upgrade`'s fields."""

    all: tuple[Upgrade, ...] = field(default=())
    shared_accounts_mark: int | None = None
    """The height that is marked as if shared accounts began there, although they work from block 1."""

    def described(self) -> tuple[dict[str, Any], ...]:
        """Returns `Upgrade.described` of all upgrades. `shared_accounts_mark` appears as an upgrade at its height."""
        mark = self.shared_accounts_mark
        listed = [*self.all, *([] if mark is None else [Upgrade(mark, shared_accounts=True)])]
        return tuple([upgrade.described() for upgrade in sorted(listed, key=lambda upgrade: upgrade.height)])

    @cached_property
    def adopted(self) -> tuple[Adopted, ...]:
        """The heights from which on nodes without these upgrades go another way. Shared accounts that are there from
        block 1 on are none, and no mark covers them: until one pays, both follow the same chain."""
        described: list[dict[str, Any]] = []
        lines = []
        marked = [upgrade for upgrade in self.described() if upgrade != _SHARED_FROM_THE_START.described()]
        for height, group in groupby(marked, lambda upgrade: upgrade["height"]):
            described += group
            lines.append(Adopted(height, native.sha256d(msgspec.json.encode(described, order="deterministic"))))
        return tuple(lines)

    @cached_property
    def judging(self) -> tuple[Adopted, ...]:
        """All by which blocks are judged: where it changes, some are to be judged again."""
        return (SHARED_FROM_THE_START, *self.adopted) if _SHARED_FROM_THE_START in self.all else self.adopted

    @cached_property
    def marks(self) -> dict[int, bytes]:
        """The beginning of the coinbase's extra at a height. Block 1 needs none: no chain exists without it."""
        return {height: digest for height, digest in self.adopted if height > 1}

    @cached_property
    def optional_mark(self) -> int | None:
        """The height at which a block is valid with or without its mark, because no rule changes there."""
        height = self.shared_accounts_mark
        return None if any(upgrade.height == height for upgrade in self.all) else height

    @cached_property
    def required_marks(self) -> dict[int, bytes]:
        """The marks without which a block is invalid, by height."""
        return {height: digest for height, digest in self.marks.items() if height != self.optional_mark}

    @cached_property
    def retargets(self) -> tuple[Upgrade, ...]:
        """Those of the retarget rule, latest first."""
        return tuple(upgrade for upgrade in reversed(self.all) if upgrade.retarget is not None)

    @cached_property
    def block_sizes(self) -> tuple[Upgrade, ...]:
        """Those of the block size, latest first."""
        return tuple(upgrade for upgrade in reversed(self.all) if upgrade.max_block_bytes)

    @cached_property
    def shared_accounts(self) -> int | None:
        """The height from which on shared accounts can pay; None if they never can."""
        return next((upgrade.height for upgrade in self.all if upgrade.shared_accounts), None)


NO_UPGRADES = Upgrades()


def parting(ours: Iterable[Adopted], theirs: Iterable[Adopted]) -> int | None:
    """The first height at which the rules of two tables differ; None where they are the same."""
    differing = set(ours) ^ set(theirs)
    return min([line.height for line in differing], default=None)
