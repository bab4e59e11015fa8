"""The kinds of faults, and the text of `--pychain-faults` and of the marker's argument `faults`."""

import re
from typing import NamedTuple

from pychain.base.text import did_you_mean

UNDONE_BLOCK = "undone-block"
OTHER_TXID = "other-txid"
FAILED_CALL = "failed-call"
LOST_ANSWER = "lost-answer"
CUT_STREAM = "cut-stream"
RESTART = "restart"
FEE_BUMP = "fee-bump"
DROPPED_TRANSFER = "dropped-transfer"
UNDONE_BLOCK_LATER = "undone-block-later"
FEE_BUMP_LATER = "fee-bump-later"
MISSED_BLOCK = "missed-block"
LAGGING_CALL = "lagging-call"
PROGRAM_DOWN = "program-down"
CRASH_AFTER_CALL = "crash-after-call"
CRASH_BEFORE_CALL = "crash-before-call"

ALL = (
    UNDONE_BLOCK,
    CRASH_AFTER_CALL,
    PROGRAM_DOWN,
    LOST_ANSWER,
    OTHER_TXID,
    MISSED_BLOCK,
    CUT_STREAM,
    DROPPED_TRANSFER,
    FEE_BUMP,
    UNDONE_BLOCK_LATER,
    FAILED_CALL,
    RESTART,
    CRASH_BEFORE_CALL,
)
"""The kinds that `all` stands for, in the order in which they are tried. The first find the most bugs for each run."""
KINDS = (*ALL, FEE_BUMP_LATER, LAGGING_CALL)
"""The last two must be named. Many correct tests use the txid that `send` has returned, or rely on having one node."""
CRASHES = (CRASH_AFTER_CALL, PROGRAM_DOWN, CRASH_BEFORE_CALL)
"""The kinds that end the program's own process."""
_FAULT = re.compile(r"-?([^@]+)@(\d{1,9})\.(\d{1,9})(?:\.(.+))?")


class Fault(NamedTuple):
    """One fault at one place of a test.

    step: counts the test's payments and its calls that mine, from 1. The time before the first one is step 0.
    nth: counts the step's blocks, waits or calls from 1. For an outage, it is the node's index, or the number of
        the program that is down.
    call: the program's method or route, for a fault of a call. It ends with the caller, such as `.program2` or
        `.test`, unless that is the first program of `Node.start_program` or the test starts none.
    """

    kind: str
    step: int
    nth: int = 1
    call: str = ""

    def __str__(self) -> str:
        return f"{self.kind}@{self.step}.{self.nth}{self.call and '.'}{self.call}"


class Selection(NamedTuple):
    """The faults that a test is to get: those of some kinds, and some single ones, except for those left out."""

    kinds: frozenset[str] = frozenset()
    faults: tuple[Fault, ...] = ()
    left_out: frozenset[str | Fault] = frozenset()

    @property
    def wanted_kinds(self) -> list[str]:
        return [kind for kind in KINDS if kind in self.kinds and kind not in self.left_out]

    @property
    def wanted_faults(self) -> list[Fault]:
        return [fault for fault in self.faults if self.left_out.isdisjoint((fault, fault.kind))]

    @property
    def is_empty(self) -> bool:
        return not (self.wanted_kinds or self.wanted_faults)


def parse_selection(*texts: object) -> Selection:
    """Parse and combine texts such as `all,-restart` or `failed-call@3.2.getblock`. Raises ValueError for others."""
    for text in texts:
        if not isinstance(text, str):
            raise ValueError(f'write a text such as "all" or "undone-block,failed-call", not {text!r}')
    kinds: set[str] = set()
    left_out: set[str | Fault] = set()
    faults: list[Fault] = []
    for item in [part.strip() for text in texts for part in str(text).split(",")]:
        name, has_place, _ = item.partition("@")
        kind = name.removeprefix("-")
        if kind not in ("all", *KINDS):
            raise ValueError(
                f"there is no kind of fault '{kind}'{did_you_mean(kind, KINDS)}. "
                f"The kinds are {', '.join(KINDS)}. Put commas between them, or write all"
            )
        is_left_out = name != kind
        if has_place and is_left_out:
            left_out.add(_parse_fault(item))
        elif has_place:
            faults.append(_parse_fault(item))
        elif is_left_out:
            left_out.update(KINDS if kind == "all" else [kind])
        else:
            kinds.update(ALL if kind == "all" else [kind])
    return Selection(frozenset(kinds), tuple(faults), frozenset(left_out))


def _parse_fault(item: str) -> Fault:
    found = _FAULT.fullmatch(item)
    if found is None or found[1] not in KINDS:
        raise ValueError(f"'{item}' is not a single fault such as failed-call@3.2.getblock: copy it from a report")
    return Fault(found[1], int(found[2]), int(found[3]), found[4] or "")
