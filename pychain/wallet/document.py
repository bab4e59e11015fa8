"""Transfer files, for offline signing and for collecting multisig signatures (like Bitcoin's PSBT).

    {"format": "pychain-transfer", "version": 1,
     "genesis": "<hash of the chain's first block>",
     "sender": "<address>", "sequence": 7, "recipient": "<address>",
     "amount": 150000000, "fee": 1550, "memo": "<hex>",
     "signature": "<64 bytes, hex>"}

Amounts are in base units, and `sequence` is the account's nonce. `signature` is null until the file is signed. The
file has no redundant fields such as raw bytes or a txid, so what a person reads is exactly what is signed and sent.

A transfer from a multisig (shared) account is version 2. It replaces `signature` with these fields:

     "condition": "<hex>", "way": 1, "signatures": {"<public key, hex>": "<hex>"}, "preimage": "<hex>"
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Annotated, Literal

import msgspec

from pychain import native
from pychain.base.errors import DecodeError
from pychain.base.formats import decode_document, encode_document
from pychain.chain.address import MAX_ADDRESS_CHARACTERS, decode_address, encode_address
from pychain.chain.condition import (
    Condition,
    Way,
    decode_condition,
    new_shared_transfer,
    shared_transfer_body,
    shared_transfer_bytes,
)
from pychain.chain.hashes import hash_hex
from pychain.chain.spec import ChainSpec
from pychain.chain.transaction import (
    MAX_MEMO_BYTES,
    Transfer,
    new_transfer,
    shared_signing_message,
    signing_message,
    transfer_body,
)
from pychain.wallet.errors import WalletError
from pychain.wallet.keys import Signer
from pychain.wallet.payment import Payment, check_sequence, sign_transfer

MAX_DOCUMENT_BYTES = 32 * 1024
"""The size limit of a transfer file. It is several times the size with the longest memo and condition."""

_Address = Annotated[str, msgspec.Meta(max_length=MAX_ADDRESS_CHARACTERS)]
_Amount = Annotated[int, msgspec.Meta(ge=0)]
_Hex = Annotated[str, msgspec.Meta(pattern="^([0-9a-f]{2})+$")]
_Signature = Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{128}$")]


class _Head(msgspec.Struct, forbid_unknown_fields=True):
    """The fields of both versions."""

    format: Literal["pychain-transfer"]
    version: Literal[1, 2]
    genesis: Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{64}$")]
    sender: _Address
    sequence: _Amount
    recipient: _Address
    amount: _Amount
    fee: _Amount
    memo: Annotated[str, msgspec.Meta(pattern="^([0-9a-f]{2})*$", max_length=2 * MAX_MEMO_BYTES)]


class _Document(_Head):
    signature: _Signature | None


class _SharedDocument(_Head):
    condition: _Hex
    way: Annotated[int, msgspec.Meta(ge=1)]
    signatures: dict[_Hex, _Signature]
    preimage: Annotated[str, msgspec.Meta(pattern="^([0-9a-f]{64})?$")]


_VERSIONS: tuple[type[_Document | _SharedDocument], ...] = (_Document, _SharedDocument)


@dataclass(frozen=True, slots=True)
class Spend:
    """The multisig part of a draft.

    number: the index of the chosen spending path in `condition`, from 0.
    signatures: the signatures collected so far, by public key.
    preimage: the secret that opens the path's hash lock, if it has one.
    """

    condition: Condition
    number: int
    signatures: Mapping[bytes, bytes] = field(default_factory=dict)
    preimage: bytes = b""

    @property
    def way(self) -> Way:
        """The chosen spending path."""
        return self.condition.ways[self.number]

    @property
    def frame_bytes(self) -> int:
        """The size of the transfer without its memo."""
        return shared_transfer_bytes(self.condition, self.number)

    @property
    def missing_signatures(self) -> int:
        """The number of signatures that are still needed. It is negative if there are more than enough."""
        return self.way.needed - len(self.signatures)


@dataclass(frozen=True, slots=True)
class Draft:
    """A transfer that may not be fully signed yet.

    sender: the paying account's public key.
    signature: the signature of a single-key account.
    spend: the spending path and signatures of a multisig account, or None for a single-key account.

    Raises WalletError if the sequence is out of range.
    """

    sender: bytes
    sequence: int
    payment: Payment
    signature: bytes | None = None
    spend: Spend | None = None

    def __post_init__(self) -> None:
        check_sequence(self.sequence)

    @property
    def is_signed(self) -> bool:
        """True if the draft has all the signatures that it needs. They are not verified here."""
        return self.signature is not None if self.spend is None else self.spend.missing_signatures <= 0

    def is_copy_of(self, other: Draft) -> bool:
        """Returns True if both drafts are the same transfer with the same spending path, apart from their
        signatures.
        """
        ways = [None if each.spend is None else each.spend.number for each in (self, other)]
        # `frame_bytes` is left out of the comparison, because it only serves to compute the fee and is not signed.
        fields = [(each.sender, each.sequence, replace(each.payment, frame_bytes=0)) for each in (self, other)]
        return ways[0] == ways[1] and fields[0] == fields[1]

    def with_signatures_from(self, copy: Draft) -> Draft:
        """Returns this draft with the signatures of `copy` added. The caller must have checked `is_copy_of`."""
        if self.spend is None or copy.spend is None:
            return replace(self, signature=self.signature or copy.signature)
        signatures = {**copy.spend.signatures, **self.spend.signatures}
        preimage = self.spend.preimage or copy.spend.preimage
        return replace(self, spend=replace(self.spend, signatures=signatures, preimage=preimage))

    def with_signature(self, key: Signer, genesis_hash: bytes) -> Draft:
        """Returns this draft with a signature by `key` added.

        Raises WalletError if the key may not sign it, or if a multisig draft already has enough signatures.
        """
        if self.spend is not None:
            return replace(self, spend=self._add_member_signature(self.spend, key, genesis_hash))
        if key.public_key != self.sender:
            raise WalletError("this is not the key of the account that pays")
        return replace(self, signature=sign_transfer(key, genesis_hash, self.sequence, self.payment).signature)

    def _add_member_signature(self, spend: Spend, key: Signer, genesis_hash: bytes) -> Spend:
        """Returns `spend` with one more member's signature. Raises WalletError if it is not allowed or needed."""
        if key.public_key not in spend.way.keys:
            raise WalletError("this key is not in the chosen spending path")
        if spend.missing_signatures <= 0:
            raise WalletError("enough members have signed already, so the payment can be sent")
        signature = key.sign(shared_signing_message(genesis_hash, self._body(spend)))
        return replace(spend, signatures={**spend.signatures, key.public_key: signature})

    def _body(self, spend: Spend) -> bytes:
        """Returns the bytes of the multisig transfer that its members sign."""
        pay = self.payment
        return shared_transfer_body(
            spend.condition, spend.number, self.sequence, pay.recipient, pay.amount, pay.fee, pay.memo
        )

    def transfer(self, genesis_hash: bytes) -> Transfer:
        """Builds the final transfer. Raises WalletError if a signature is missing, or is invalid on this chain."""
        if self.spend is not None:
            return self._build_shared_transfer(self.spend, genesis_hash)
        if self.signature is None:
            raise WalletError("the transfer is not signed yet")
        pay = self.payment
        body = transfer_body(self.sender, self.sequence, pay.recipient, pay.amount, pay.fee, pay.memo)
        if not native.verify_strict(self.sender, signing_message(genesis_hash, body), self.signature):
            raise WalletError("the transfer's signature is not valid: the file was changed after signing")
        return new_transfer(body, self.signature)

    def _build_shared_transfer(self, spend: Spend, genesis_hash: bytes) -> Transfer:
        """Builds the final multisig transfer. Raises WalletError if a signature or the preimage is missing or wrong."""
        self.check_signatures(genesis_hash)
        if spend.missing_signatures > 0:
            raise WalletError(
                f"{spend.missing_signatures} more of {len(spend.way.keys)} must sign with `pychain wallet sign`. "
                "If members signed separate copies, name all of the files"
            )
        # Merged copies may have more signatures than a transfer is allowed to carry.
        signed = sorted((spend.way.keys.index(key), signature) for key, signature in spend.signatures.items())
        numbers = dict(signed[: spend.way.needed])
        try:
            return new_shared_transfer(self._body(spend), numbers, spend.preimage)
        except DecodeError as error:
            raise WalletError(f"the spending path is not satisfied: {error}") from None

    def check_signatures(self, genesis_hash: bytes) -> None:
        """Verifies the multisig signatures collected so far. Raises WalletError if one is invalid."""
        if self.spend is None:
            return
        message = shared_signing_message(genesis_hash, self._body(self.spend))
        for key, signature in self.spend.signatures.items():
            if key not in self.spend.way.keys or not native.verify_strict(key, message, signature):
                raise WalletError(f"the signature of {key.hex()[:16]} is not valid: the file was changed after signing")


def sign_shared_transfer(
    signers: Sequence[Signer],
    genesis_hash: bytes,
    sequence: int,
    payment: Payment,
    condition: Condition,
    way: int = 0,
    secret: bytes = b"",
) -> Transfer:
    """Sign a payment from a multisig (shared) account, and return the transfer.

    signers: exactly as many keys of the spending path as it requires.
    genesis_hash: identifies the chain on which the transfer is valid.
    sequence: the account's next sequence number (its nonce).
    condition: the account's spending condition.
    way: the index of the spending path in `condition`, from 0.
    secret: the preimage of the path's hash lock, if it has one.

    Raises WalletError if the sequence is out of range, or if the signers or the secret do not satisfy the path.
    Timelocks are not checked here.
    """
    draft = Draft(condition.account, sequence, payment, spend=Spend(condition, way, preimage=secret))
    for signer in signers:
        draft = draft.with_signature(signer, genesis_hash)
    return draft.transfer(genesis_hash)


def encode_draft(spec: ChainSpec, draft: Draft) -> bytes:
    """Encode a draft as a transfer file for the network of `spec`."""
    pay, spend = draft.payment, draft.spend
    sender, recipient = (encode_address(spec.hrp, key) for key in (draft.sender, pay.recipient))
    head = hash_hex(spec.genesis_hash), sender, draft.sequence, recipient, pay.amount, pay.fee, pay.memo.hex()
    if spend is None:
        signature = None if draft.signature is None else draft.signature.hex()
        return encode_document(_Document("pychain-transfer", 1, *head, signature))
    signatures = {key.hex(): signature.hex() for key, signature in spend.signatures.items()}
    # The file counts spending paths from 1, and `Spend` counts them from 0.
    way = spend.condition.raw.hex(), spend.number + 1, signatures, spend.preimage.hex()
    return encode_document(_SharedDocument("pychain-transfer", 2, *head, *way))


def decode_draft(spec: ChainSpec, data: bytes) -> Draft:
    """Parse a transfer file.

    Raises WalletError if it is malformed or for another chain. Signatures are not verified.
    """
    if len(data) > MAX_DOCUMENT_BYTES:
        raise WalletError(f"a transfer file has at most {MAX_DOCUMENT_BYTES} bytes")
    try:
        document = decode_document(data, "pychain-transfer", "a transfer file", *_VERSIONS)
    except DecodeError as error:
        raise WalletError(str(error)) from None
    if document.genesis != hash_hex(spec.genesis_hash):
        raise WalletError(f"the transfer is for the chain of genesis {document.genesis}, not for '{spec.name}'")
    try:
        sender, recipient = (decode_address(spec.hrp, text) for text in (document.sender, document.recipient))
        spend = _decode_spend(document, sender) if isinstance(document, _SharedDocument) else None
    except DecodeError as error:
        raise WalletError(f"not a transfer file: {error}") from None
    payment = Payment(recipient, document.amount, document.fee, bytes.fromhex(document.memo))
    if isinstance(document, _SharedDocument):
        assert spend is not None
        return Draft(sender, document.sequence, replace(payment, frame_bytes=spend.frame_bytes), spend=spend)
    signature = None if document.signature is None else bytes.fromhex(document.signature)
    return Draft(sender, document.sequence, payment, signature)


def _decode_spend(document: _SharedDocument, sender: bytes) -> Spend:
    """Decode the multisig fields of a transfer file. Raises DecodeError if they do not match the sender."""
    condition = decode_condition(bytes.fromhex(document.condition))
    if condition.account != sender:
        raise DecodeError("its condition belongs to another account")
    if document.way > len(condition.ways):
        raise DecodeError(f"it uses spending path {document.way}, but the condition has {len(condition.ways)}")
    signatures = {bytes.fromhex(key): bytes.fromhex(each) for key, each in document.signatures.items()}
    return Spend(condition, document.way - 1, signatures, bytes.fromhex(document.preimage))
