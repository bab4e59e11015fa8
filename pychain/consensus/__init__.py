"""The consensus rules, each with a documented error code.

Validation has three levels, one module each:

1. `structure` needs only the bytes.
2. `semantic` needs only the block.
3. `contextual` needs the parent block and its state.

`state` applies blocks and produces their undo records. `retarget`, `fork_choice` and `subsidy` hold the rules that a
chain spec selects.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from pychain import lazy_exports

if TYPE_CHECKING:
    from pychain.consensus.branch import Branch
    from pychain.consensus.fork_choice import ForkChoiceRule
    from pychain.consensus.retarget import RETARGET_RULES, RetargetRule
    from pychain.consensus.rulebook import Rulebook
    from pychain.consensus.rules import RuleError
    from pychain.consensus.semantic import verify_blocks
    from pychain.consensus.structure import parse_transaction, parse_transfer
else:
    __getattr__, __dir__ = lazy_exports(
        __name__,
        {
            "pychain.consensus.branch": "Branch",
            "pychain.consensus.fork_choice": "ForkChoiceRule",
            "pychain.consensus.retarget": "RETARGET_RULES RetargetRule",
            "pychain.consensus.rulebook": "Rulebook",
            "pychain.consensus.rules": "RuleError",
            "pychain.consensus.semantic": "verify_blocks",
            "pychain.consensus.structure": "parse_transaction parse_transfer",
        },
    )

__all__ = [
    "RETARGET_RULES",
    "Branch",
    "ForkChoiceRule",
    "RetargetRule",
    "RuleError",
    "Rulebook",
    "parse_transaction",
    "parse_transfer",
    "verify_blocks",
]
