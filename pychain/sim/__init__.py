"""A deterministic simulator that runs many real nodes in one process, in virtual time.

The nodes run the daemon's code and exchange real bytes. A `World` simulates their environment: links that delay and
fragment data, disks that take time and fail, and miners whose block times are drawn at random.

Tests use `World` directly. A `Scenario` builds on it, and `pychain.sim.play.play` runs one with a seed and parameters
and returns a `Report`.
"""

from typing import TYPE_CHECKING

from pychain.base.lazy_exports import lazy_exports

if TYPE_CHECKING:
    from pychain.base.registry import Plugin as Plugin
    from pychain.sim.api import HostApi as HostApi
    from pychain.sim.conditions import Conditions as Conditions
    from pychain.sim.disk import DiskFaults as DiskFaults
    from pychain.sim.entropy import SeededEntropy as SeededEntropy
    from pychain.sim.host import Host as Host
    from pychain.sim.participants import Delayed as Delayed, Participant as Participant, Withholding as Withholding
    from pychain.sim.participants.strategy import Strategy as Strategy, selfish as selfish, stubborn as stubborn
    from pychain.sim.play import Report as Report, Value as Value
    from pychain.sim.revenue import best_strategy as best_strategy
    from pychain.sim.scenario import Parameters as Parameters, Scenario as Scenario
    from pychain.sim.scenarios import SCENARIOS as SCENARIOS
    from pychain.sim.scenarios.doublespend import expected_success as expected_success
    from pychain.sim.scenarios.duel import expected_revenue as expected_revenue
    from pychain.sim.stage import GENESIS_WORK as GENESIS_WORK, Stage as Stage, spec_of as spec_of
    from pychain.sim.topologies import Topology as Topology
    from pychain.sim.world import World as World
else:
    __getattr__, __dir__ = lazy_exports(__name__)
