"""A deterministic simulator that runs many real nodes in one process, in virtual time.

The nodes run the daemon's code and exchange real bytes. A `World` simulates their environment: links that delay and
fragment data, disks that take time and fail, and miners whose block times are drawn at random.

Tests use `World` directly. A `Scenario` builds on it, and `pychain.sim.play.play` runs one with a seed and parameters
and returns a `Report`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from pychain import lazy_exports

if TYPE_CHECKING:
    from pychain.base.registry import Plugin
    from pychain.sim.api import HostApi
    from pychain.sim.conditions import Conditions
    from pychain.sim.disk import DiskFaults
    from pychain.sim.entropy import SeededEntropy
    from pychain.sim.host import Host
    from pychain.sim.participants import Delayed, Participant, Withholding
    from pychain.sim.participants.strategy import Strategy, selfish, stubborn
    from pychain.sim.play import Report, Value
    from pychain.sim.revenue import best_strategy
    from pychain.sim.scenario import Parameters, Scenario
    from pychain.sim.scenarios import SCENARIOS
    from pychain.sim.scenarios.doublespend import expected_success
    from pychain.sim.scenarios.selfish import expected_revenue
    from pychain.sim.stage import GENESIS_WORK, Stage, spec_of
    from pychain.sim.topologies import Topology
    from pychain.sim.world import World
else:
    __getattr__, __dir__ = lazy_exports(
        __name__,
        {
            "pychain.base.registry": "Plugin",
            "pychain.sim.api": "HostApi",
            "pychain.sim.conditions": "Conditions",
            "pychain.sim.disk": "DiskFaults",
            "pychain.sim.entropy": "SeededEntropy",
            "pychain.sim.host": "Host",
            "pychain.sim.participants": "Delayed Participant Withholding",
            "pychain.sim.participants.strategy": "Strategy selfish stubborn",
            "pychain.sim.play": "Report Value",
            "pychain.sim.revenue": "best_strategy",
            "pychain.sim.scenario": "Parameters Scenario",
            "pychain.sim.scenarios": "SCENARIOS",
            "pychain.sim.scenarios.doublespend": "expected_success",
            "pychain.sim.scenarios.selfish": "expected_revenue",
            "pychain.sim.stage": "GENESIS_WORK Stage spec_of",
            "pychain.sim.topologies": "Topology",
            "pychain.sim.world": "World",
        },
    )

__all__ = [
    "GENESIS_WORK",
    "SCENARIOS",
    "Conditions",
    "Delayed",
    "DiskFaults",
    "Host",
    "HostApi",
    "Parameters",
    "Participant",
    "Plugin",
    "Report",
    "Scenario",
    "SeededEntropy",
    "Stage",
    "Strategy",
    "Topology",
    "Value",
    "Withholding",
    "World",
    "best_strategy",
    "expected_revenue",
    "expected_success",
    "selfish",
    "spec_of",
    "stubborn",
]
