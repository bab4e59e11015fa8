"""What a run of a test and a search have shown. The enums' values are the words of pytest's summary."""

from dataclasses import dataclass
from enum import Enum
from typing import NamedTuple

from pychain.base.text import counted
from pychain.testing.explore.timing import Timing


class Outcome(Enum):
    """The result of a search that has explored its test."""

    PASSED = "passed"
    FAILED_WITH_TIMING = "failed with another timing"
    FAILED_WITH_FAULT = "failed with a fault"
    UNREPEATABLE = "failed, but not repeatably"


class Obstacle(Enum):
    """Why a test was not explored."""

    SKIPPED = "skipped"
    SHARED_NETWORK = "a shared network"
    NO_NETWORK = "no network"
    REAL_NODES = "real nodes"
    SUBTESTS = "subtests"
    RETRIED = "a run passed only in a retry"
    FAILED_WITH_USUAL_TIMING = "failed with the usual timing"
    KEEPS_STATE = "a second run fails without delays"
    NO_DELAY = "no timing had a delay"
    FAILED_WITHOUT_FAULTS = "failed without faults"
    NO_PROGRAM = "no program called node.url"
    FAILED_WITH_PAUSES = "pauses or a second run fail it"
    NO_FAULT_FITS = "no fault fits"
    NO_FAULT_JUDGED = "no fault could be judged"


@dataclass
class Run:
    """The result of running a test once.

    failure: where the test failed and with which type of exception, or None.
    obstacle: why the test cannot be explored, or None.
    error: the first line of `exception`.
    """

    timing: Timing
    failure: object = None
    obstacle: Obstacle | None = None
    error: str = ""
    exception: BaseException | None = None

    def describe(self, title: str) -> str:
        cause = f"{title} failed{self.error and f' with `{self.error}`'}: {self.timing.describe()}."
        return " ".join([cause, *self.timing.program.describe_tips()])


class Verdict(NamedTuple):
    """The result of a search.

    run: the run to report.
    lines: the explanation of a failure.
    notes: what a pass does not show, for the summary.
    excuses: the failures that a timeout may have caused, for the summary.
    renewal: the names of the wider fixtures that the runs have shared, and the command that renews them.
    timings: with how many timings the test has passed.
    has_survived_faults: whether it has passed with faults.
    """

    run: Run
    outcome: Outcome | Obstacle
    lines: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()
    excuses: tuple[str, ...] = ()
    renewal: tuple[str, str] | None = None
    timings: int = 0
    has_survived_faults: bool = False

    @property
    def is_explored(self) -> bool:
        return isinstance(self.outcome, Outcome)

    @property
    def heading(self) -> str:
        """The words under which the summary counts the test."""
        if isinstance(self.outcome, Obstacle):
            return f"not explored ({self.outcome.value})"
        if self.outcome is not Outcome.PASSED:
            return str(self.outcome.value)
        passes = {"faults": self.has_survived_faults, counted(self.timings, "timing"): self.timings}
        return " and ".join(f"passed with {what}" for what, has_passed in passes.items() if has_passed)
