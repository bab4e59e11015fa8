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
_PLACE = re.compile(r"(\d{1,9})\.(\d{1,9})(?:\.(.+))?")


class Fault(NamedTuple):
    """One fault at one place of a test.

    step: counts the test's payments and its calls that mine, from 1. The time before the first one is step 0.
    nth: counts the step's blocks, waits or calls from 1. For an outage, it is the node's index, or the number of
        the program that is down.
    call: the program's method or route, for a fault of a call. For a crash of any program but the first, it ends with
        that program's number.
    """

    kind: str
    step: int
    nth: int = 1
    call: str = ""

    def __str__(self) -> str:
        return f"{self.kind}@{self.step}.{self.nth}{self.call and '.'}{self.call}"


class Selection(NamedTuple):
    """The faults that a test is to get: those of some kinds, and some single ones, except for the kinds left out."""

    kinds: frozenset[str] = frozenset()
    faults: tuple[Fault, ...] = ()
    left_out: frozenset[str] = frozenset()

    @property
    def wanted_kinds(self) -> list[str]:
        return [kind for kind in KINDS if kind in self.kinds - self.left_out]

    @property
    def wanted_faults(self) -> list[Fault]:
        return [fault for fault in self.faults if fault.kind not in self.left_out]

    @property
    def is_empty(self) -> bool:
        return not (self.wanted_kinds or self.wanted_faults)


def parse_selection(*texts: object) -> Selection:
    """Parse and combine texts such as `all,-restart` or `failed-call@3.2.getblock`. Raises ValueError for others."""
    for text in texts:
        if not isinstance(text, str):
            raise ValueError(f'write a text such as "all" or "undone-block,failed-call", not {text!r}')
    kinds: set[str] = set()
    left_out: set[str] = set()
    faults: list[Fault] = []
    for item in [part.strip() for text in texts for part in str(text).split(",")]:
        name, has_place, place = item.partition("@")
        kind = name.removeprefix("-")
        if kind not in ("all", *KINDS):
            raise ValueError(
                f"there is no kind of fault '{kind}'{did_you_mean(kind, KINDS)}. "
                f"The kinds are {', '.join(KINDS)}. Put commas between them, or write all"
            )
        if not has_place:
            (kinds if name == kind else left_out).update(_expand(kind, is_left_out=name != kind))
        elif name in KINDS and (found := _PLACE.fullmatch(place)):
            faults.append(Fault(name, int(found[1]), int(found[2]), found[3] or ""))
        else:
            raise ValueError(f"'{item}' is not a single fault such as failed-call@3.2.getblock: copy it from a report")
    return Selection(frozenset(kinds), tuple(faults), frozenset(left_out))


def _expand(kind: str, is_left_out: bool) -> tuple[str, ...]:
    if kind != "all":
        return (kind,)
    return KINDS if is_left_out else ALL
