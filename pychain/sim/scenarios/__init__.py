"""The registry of scenarios.

Packages add more through the entry point group `pychain.scenarios`, and users through files.
"""

from __future__ import annotations

from typing import Any

from pychain.base.registry import Registry
from pychain.sim.scenario import Scenario
from pychain.sim.scenarios.attack import ATTACK
from pychain.sim.scenarios.churn import CHURN
from pychain.sim.scenarios.doublespend import DOUBLESPEND
from pychain.sim.scenarios.duel import OPTIMAL, SELFISH, STUBBORN
from pychain.sim.scenarios.eclipse import ECLIPSE
from pychain.sim.scenarios.gossip import GOSSIP
from pychain.sim.scenarios.hashrate import HASHRATE
from pychain.sim.scenarios.hopping import HOPPING
from pychain.sim.scenarios.internet import INTERNET
from pychain.sim.scenarios.latency import LATENCY
from pychain.sim.scenarios.partition import PARTITION
from pychain.sim.scenarios.race import RACE
from pychain.sim.scenarios.swarm import SWARM
from pychain.sim.scenarios.timewarp import TIMEWARP
from pychain.sim.scenarios.upgrade import UPGRADE

SCENARIOS: Registry[Scenario[Any]] = Registry(
    "scenario",
    "pychain.scenarios",
    Scenario,
    (
        INTERNET,
        RACE,
        PARTITION,
        CHURN,
        LATENCY,
        HASHRATE,
        SELFISH,
        STUBBORN,
        OPTIMAL,
        ATTACK,
        DOUBLESPEND,
        TIMEWARP,
        HOPPING,
        ECLIPSE,
        GOSSIP,
        UPGRADE,
        SWARM,
    ),
)
"""The registry of the built-in and the installed scenarios, by name."""


def scenario_named(name: str) -> Scenario[Any]:
    """Returns the scenario with this name. This is the name that `SCENARIOS.named` had in version 0.1."""
    return SCENARIOS.named(name)
