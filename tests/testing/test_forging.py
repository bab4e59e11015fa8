"""`forge` builds blocks from a diagram of branches. The tests submit them one by one to real and simulated nodes."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from pychain.base.errors import ConfigError
from pychain.testing import Network
from pychain.testing.forge import forge
from tests.testing.runtimes import in_both_runtimes


@in_both_runtimes
@pytest.mark.usefixtures("_world")
def test_longer_branch_wins_when_its_last_block_arrives(pychain_network: Callable[..., Network]) -> None:
    (node,) = pychain_network(1)
    node.mine(2)
    blocks = forge(
        node,
        """
        tip - a1 - a2
              a1 - b2 - b3
        """,
    )
    assert [*blocks] == ["a1", "a2", "b2", "b3"]
    for name, expected_tip in (("a1", "a1"), ("a2", "a2"), ("b2", "a2"), ("b3", "b3")):
        assert node.call("submitblock", blocks[name].raw.hex()) in (None, "inconclusive")
        assert node.tip.hash == blocks[expected_tip].hash[::-1].hex()
    assert node.tip.height == 5


@pytest.mark.pychain(world="virtual")
def test_invalid_diagram_is_refused(pychain_network: Callable[..., Network]) -> None:
    (node,) = pychain_network(1)
    with pytest.raises(ConfigError, match="begins with 'a1'"):
        forge(node, "a1 - a2")
    with pytest.raises(ConfigError, match="'a1' is invalid or already used"):
        forge(node, "genesis - a1 - a1")
