"""Short recordings for the tests of the network view."""

from typing import Any, NamedTuple

import msgspec

from pychain.netview.recording import Recording
from pychain.netview.simulated import record
from pychain.sim.play import Report
from pychain.sim.scenarios import SCENARIOS


class Recorded(NamedTuple):
    """A run, its recording, and the recording as the page receives it."""

    report: Report
    recording: Recording
    page_data: Any

    def of_kind(self, kind: str) -> list[list[Any]]:
        """Return the fields of each event of one kind. The first field is the time in seconds."""
        return [fields for tag, *fields in self.page_data["happenings"] if tag == kind]


def recorded(scenario: str, seed: int = 1, **parameters: int) -> Recorded:
    """Run and record a scenario."""
    report, recording = record(SCENARIOS.named(scenario), seed, parameters)
    return Recorded(report, recording, msgspec.json.decode(recording.since(0)))
