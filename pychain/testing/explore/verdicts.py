"""What a run of a test and a search have shown. The enums' values are the words of pytest's summary."""

from dataclasses import dataclass, field
from enum import Enum
from typing import TYPE_CHECKING, NamedTuple

from pychain.base.text import counted
from pychain.testing.explore.timing import Timing
from pychain.testing.failure_report import text_or_error

if TYPE_CHECKING:
    from pychain.testing.supervisor import Supervisor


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
    HISTORY = "a drawn history"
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
    exits: the programs that have exited by themselves, by their number and whether they have failed.
    """

    timing: Timing
    failure: object = None
    obstacle: Obstacle | None = None
    error: str = ""
    exception: BaseException | None = None
    exits: dict[tuple[int, bool], Supervisor] = field(default_factory=dict)

    def record_exits(self) -> None:
        programs = [program for network in self.timing.networks for program in network.programs]
        for number, program in enumerate(programs):
            if program.has_failed or program.exit_code is not None:
                self.exits[number, program.has_failed] = program

    def describe_exits(self, usual: Run) -> tuple[str, ...]:
        """Returns the output of each program that has exited otherwise than in `usual`, for a run without a report."""
        programs = [program for key, program in self.exits.items() if key not in usual.exits]
        texts = [text_or_error("a program's output", program.describe) for program in programs]
        return tuple(f"in a run that was not judged, {text}" for text in texts)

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
