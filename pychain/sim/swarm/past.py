"""The past of a swarm: a long chain that its nodes already have when the run begins."""

from __future__ import annotations

from pychain.consensus.specification.headers import work_of
from pychain.ledger.memory_store import MemoryStore
from pychain.node.requests import LoadBlocks
from pychain.sim.checkers import Inspector
from pychain.sim.checkers.oracle import JudgedBlock
from pychain.sim.stage import GENESIS_WORK
from pychain.sim.swarm.forge import Draft
from pychain.sim.world import World

LOAD_S = 600


def store_with_past(world: World, inspector: Inspector, blocks: int, interval_s: int) -> MemoryStore:
    """Make a chain of empty blocks, and move the world's start to its end. Returns a store that has the chain."""
    tip: JudgedBlock = inspector.oracle.genesis
    raws, time = [], world.start_wall_s
    for number in range(blocks):
        draft = Draft(inspector.oracle, tip, time, number)
        raws.append(draft.make())
        tip = inspector.chains.judge_block(raws[-1])
        # The times are those of a constant hash rate, so that the difficulty fits the miners of the run.
        time = draft.time + max(1, round(interval_s * work_of(draft.bits) / GENESIS_WORK))
    world.start_wall_s = time
    # The chain is loaded in a world of its own, so that the run's clock and checkers begin with the finished store.
    earlier = World(world.rulebook, world.seed, start_wall_s=time)
    host = earlier.add("past")
    host.start()
    host.ask(LoadBlocks(tuple(raws)))
    earlier.run_until(lambda: host.node.queries.tip.hash == tip.hash, LOAD_S)
    return host.store
