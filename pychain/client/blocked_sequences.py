"""Explains the refusals of a signed payment that do not end by themselves, and so hold up its account."""

from pychain.client.errors import RefusedError

_REMEDIES = {
    "bad-tx-balance": "Fund the account, and send the payment again",
    "min-relay-fee-not-met": "Sign the same payment again with that sequence and a higher fee",
    "max-fee-exceeded": "Sign the same payment again with that sequence and a lower fee",
    "bad-tx-signature": "Check that the node is on the payment's network, and sign it again with that sequence",
    "non-final": "Send the payment again when its timelock has ended",
    "needs-newer-version": "Send the payment again when multisig accounts can pay",
    "tx-size": "Send the payment again if the network's blocks become larger",
    "unsafe-recipient": "No node accepts the payment",
    "bad-tx-amount-overflow": "No node accepts the payment",
}
"""What helps against each such refusal, by its reason."""
_SEQUENCE_GAP = "bad-tx-sequence-gap"
_STEPS = '"If a stored payment is refused" in docs/topics/payments.md'


def advise_on_refusal(refusal: RefusedError, sequence: int) -> RefusedError:
    """Returns the refusal of a payment with a fixed sequence, with advice if waiting does not help."""
    if refusal.reason == _SEQUENCE_GAP:
        advice = f"Send the account's earlier payments first. If one of them cannot be sent, follow {_STEPS}"
    elif refusal.reason in _REMEDIES:
        advice = (
            f"The account's later payments wait for the sequence {sequence}. {_REMEDIES[refusal.reason]}. To give it "
            f"up, pay 0 to the account itself with the sequence {sequence}, which needs coins only for its fee. Pay "
            f"the order anew only after that transfer is confirmed. See {_STEPS}"
        )
    else:
        return refusal
    return RefusedError(refusal.code, f"{refusal.message}. {advice}")
