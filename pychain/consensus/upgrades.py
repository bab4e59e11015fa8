"""Looks up the rules of a height. Each block is mined and validated under the rules of its own height.

Upgrades are separate from the committed part of the chain spec, because changing that part would change the genesis
hash and invalidate every signature.
"""

from __future__ import annotations

from pychain.chain.spec import ChainSpec
from pychain.chain.upgrades import HeightRules as HeightRules


def rules_at(spec: ChainSpec, height: int) -> HeightRules:
    """Returns the rules that apply to the block at a height, after all upgrades up to that height."""
    # `spec.rules` lists the highest range first, so the first match is the latest upgrade.
    for since, rules in spec.rules:
        if since <= height:
            return rules
    raise AssertionError("the last rules are those from genesis on")
