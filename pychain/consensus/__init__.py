"""The consensus rules, each with a documented error code.

Validation has three levels, one module each:

1. `structure` needs only the bytes.
2. `semantic` needs only the block.
3. `contextual` needs the parent block and its state.

`state` applies blocks and produces their undo records. `retarget`, `fork_choice` and `subsidy` hold the rules that a
chain spec selects.
"""

from typing import TYPE_CHECKING

from pychain.base.lazy_exports import lazy_exports

if TYPE_CHECKING:
    from pychain.consensus.branch import Branch as Branch
    from pychain.consensus.fork_choice import ForkChoiceRule as ForkChoiceRule
    from pychain.consensus.retarget import RETARGET_RULES as RETARGET_RULES, RetargetRule as RetargetRule
    from pychain.consensus.rulebook import Rulebook as Rulebook
    from pychain.consensus.rules import RuleError as RuleError
    from pychain.consensus.semantic import verify_blocks as verify_blocks
    from pychain.consensus.structure import parse_transaction as parse_transaction, parse_transfer as parse_transfer
else:
    __getattr__, __dir__ = lazy_exports(__name__)
