"""The reasons for which a node refuses or drops a transfer that no consensus rule forbids."""

from enum import Enum

from pychain.base.errors import PychainError


class Policy(Enum):
    """Why the mempool rejects a transfer that no consensus rule forbids, or drops one. The value is the code."""

    KNOWN = "txn-already-in-mempool"
    SEQUENCE_USED = "bad-tx-sequence-used"
    SEQUENCE_GAP = "bad-tx-sequence-gap"
    SEQUENCE_PENDING = "sequence-pending"
    TOO_MANY_PENDING = "too-many-pending"
    UNFUNDED = "bad-tx-balance"
    SIGNATURE = "bad-tx-signature"
    LOCKED = "non-final"
    INACTIVE = "needs-newer-version"
    TOO_LARGE = "tx-size"
    RELAY_FEE = "min-relay-fee-not-met"
    REPLACEMENT_FEE = "insufficient-fee"
    FULL = "mempool-full"
    EXPIRED = "expired"
    REPLACED = "replaced"
    CONFLICT = "conflict"
    DROPPED = "dropped"
    INVALID = "invalid-in-block"

    @property
    def is_temporary(self) -> bool:
        """Whether later blocks can make the transfer acceptable, so that it is worth keeping."""
        return self in _TEMPORARY


_TEMPORARY = (Policy.SEQUENCE_GAP, Policy.TOO_MANY_PENDING, Policy.UNFUNDED, Policy.LOCKED, Policy.INACTIVE)


class PolicyError(PychainError):
    """The mempool has rejected a transfer. `policy` is the reason."""

    def __init__(self, policy: Policy, detail: str) -> None:
        super().__init__(f"{policy.value}: {detail}")
        self.policy = policy
        self.detail = detail
