"""The node agrees with the specification on random trees of valid and invalid blocks, invalidations, and a moving
clock.
"""

from __future__ import annotations

from hypothesis import Phase, given, settings
from hypothesis import strategies as st

from pychain.consensus.specification.chain import OPERATOR
from pychain.testing.conformance.network import GENESIS_TIME, Network
from tests.support.differential import DifferentialDriver
from tests.support.examples import examples
from tests.support.faulty_blocks import FUNDS, SIGNERS, DrawnBlock, World, blocks_with_faults, root

CLOCK = GENESIS_TIME + 1000
QUEUE_POSITIONS = [0] * 9 + [1, 2]
"""The position in the queue of the block that is submitted next. It is usually the first."""
RETARGET_PARAMS: dict[str, dict[str, int]] = {
    "fixed": {},
    "asert": {},
    "bitcoin": {"window": 3},
    "lwma": {"window": 3},
    "bip54": {"window": 3},
}
PHASES_WITHOUT_SHRINKING = (Phase.explicit, Phase.reuse, Phase.generate)
"""Failures are not shrunk: that takes minutes, and a run is short enough to read."""


@st.composite
def networks(draw: st.DrawFn) -> Network:
    retarget = draw(st.sampled_from(sorted(RETARGET_PARAMS)))
    return Network(
        retarget=retarget,
        retarget_params=RETARGET_PARAMS[retarget],
        fork_choice=draw(st.sampled_from(["most-work", "longest"])),
        half_life_s=60,
        max_future_s=60,
        start_time=GENESIS_TIME + 5,
        genesis_bits=0x203FFFFF,
        initial_subsidy=50,
        halving_interval=3,
        maturity=draw(st.integers(0, 3)),
        allocations=tuple((person.key, FUNDS) for person in SIGNERS[:2]),
    )


@settings(max_examples=examples(40), phases=PHASES_WITHOUT_SHRINKING)
@given(networks(), st.data())
def test_node_matches_the_reference_on_random_block_trees(network: Network, data: st.DataObject) -> None:
    """Blocks arrive in nearly the order in which they were made, and some arrive several times.

    The driver makes each call on both the node and the reference, and fails the test if their results differ.
    """
    driver = DifferentialDriver(network.toml(), CLOCK)
    world, blocks = World(network, CLOCK), [root(network)]
    for number in range(data.draw(st.integers(1, 14))):
        blocks.append(data.draw(blocks_with_faults(world, blocks, number)))

    # Submit the blocks. Now and then, the clock moves first, or the operator invalidates or reconsiders a block.
    clock = CLOCK
    queue = blocks[1:]
    while queue:
        block = queue.pop(min(data.draw(st.sampled_from(QUEUE_POSITIONS)), len(queue) - 1))
        action = data.draw(st.sampled_from(["submit"] * 9 + ["again", "invalidate", "reconsider", "wait"]))
        if action == "wait":
            clock += data.draw(st.integers(1, 90))
            driver.set_clock(clock)
        elif action in ("invalidate", "reconsider"):
            _invalidate_or_reconsider(driver, action, data.draw(st.sampled_from(blocks[1:])))
        _submit(driver, block, block.raw)
        # If the bytes were corrupted on the way, the block's real bytes follow.
        if action == "again" or block.raw != block.block.raw:
            _submit(driver, block, block.block.raw)


def _submit(driver: DifferentialDriver, block: DrawnBlock, raw: bytes) -> None:
    """Submit a block, unless the operator has invalidated it: no rule has an error code for that."""
    known = driver.reference.specification.nodes.get(block.block.hash)
    if known is None or known.failure != OPERATOR:
        driver.submit(raw)


def _invalidate_or_reconsider(driver: DifferentialDriver, action: str, block: DrawnBlock) -> None:
    if block.block.hash in driver.reference.specification.nodes:
        driver.invalidate(block.block.hash) if action == "invalidate" else driver.reconsider(block.block.hash)
