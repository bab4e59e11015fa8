"""Records what has really happened: the steps of the current round for a report, and the counts for the summary."""

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from enum import Enum
from itertools import groupby

from pychain.base.text import printable
from pychain.testing.histories.bounds import Fault


class Step(Enum):
    """What the summary counts: its words for one and for several, and the fault that it shows to have happened."""

    PAYMENT = "payment", "payments", None
    ACTION = "action", "actions", None
    RETRY = "repeated action", "repeated actions", None
    BLOCK = "block", "blocks", None
    REQUEST = "request", "requests", None
    REORG = "reorganisation", "reorganisations", Fault.REORG
    RETURN = "return to the first branch", "returns to the first branch", Fault.REORG
    DOUBLE_SPEND = "double spend", "double spends", Fault.REORG
    REWARD = "reward", "rewards", Fault.REWARD
    REPLACEMENT = "replaced transfer", "replaced transfers", Fault.BUMP
    DROP = "dropped transfer", "dropped transfers", Fault.DROP
    PASSED_OVER = "delayed transfer", "delayed transfers", Fault.LEAVE_OUT
    REVIVAL = "revived transfer", "revived transfers", Fault.LEAVE_OUT
    FLOOD = "flood", "floods", Fault.FLOOD
    DRAIN = "drained account", "drained accounts", Fault.DRAIN
    FAILED_CALL = "failed call", "failed calls", Fault.BAD_CALLS
    LOST_ANSWER = "lost answer", "lost answers", Fault.BAD_CALLS
    SLOW_CALL = "slow call", "slow calls", Fault.BAD_CALLS
    OLD_ANSWER = "outdated answer", "outdated answers", Fault.LAGGING
    OUTAGE = "outage", "outages", Fault.OUTAGE
    PARTITION = "partition", "partitions", Fault.PARTITION
    SIGKILL = "SIGKILL", "SIGKILLs", Fault.KILL
    SIGTERM = "SIGTERM", "SIGTERMs", Fault.KILL
    PAUSE = "pause", "pauses", Fault.PAUSE
    FULL_DISK = "moment with a full disk", "moments with a full disk", Fault.FULL_DISK
    EXIT = "exit of a program", "exits of a program", None

    def __init__(self, singular: str, plural: str, fault: Fault | None) -> None:
        self.singular = singular
        self.plural = plural
        self.fault = fault


class Journal:
    def __init__(self) -> None:
        self.counts: Counter[Step] = Counter()
        self.excused_errors: Counter[str] = Counter()
        """The exceptions that the test's functions have raised during faults, by function and type."""
        self.has_fault = False
        """Whether a fault has begun in this round, so that the program may be unable to answer."""
        self._lines: list[str] = []

    def begin_round(self) -> None:
        self._lines = []

    def record(self, text: str, step: Step | None = None, count: int = 1) -> int:
        """Add a line to the round's steps, and count `step`. Returns the line's index."""
        self._lines.append(printable(text))
        if step is not None:
            self.counts[step] += count
        return len(self._lines) - 1

    def replace(self, index: int, text: str) -> None:
        self._lines[index] = printable(text)

    @contextmanager
    def summarising(self) -> Iterator[None]:
        """Forget the lines of the block, unless it fails. The caller then describes them in one line."""
        start = len(self._lines)
        yield
        del self._lines[start:]

    def list_steps(self) -> list[str]:
        """Returns the lines of this round. A line that repeats is given once, with its count."""
        groups = [(line, len([*repeats])) for line, repeats in groupby(self._lines)]
        return [line if count == 1 else f"{line} ({count} times)" for line, count in groups]

    def describe_counts(self) -> str:
        counts = [(step, self.counts[step]) for step in Step if self.counts[step]]
        return ", ".join(f"{count:,} {step.singular if count == 1 else step.plural}" for step, count in counts)

    def has_happened(self, fault: Fault) -> bool:
        return any(count and step.fault is fault for step, count in self.counts.items())
