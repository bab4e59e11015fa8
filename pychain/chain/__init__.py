"""Immutable chain data and its serialisation: specs, headers, blocks, transactions, targets and addresses.

This package checks no consensus rules. Decoders raise only `DecodeError`, and never allocate more than the size of
their input. A hash is 32 raw bytes ("internal order"), and `hash_hex` gives the form that is shown to people.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from pychain import lazy_exports

if TYPE_CHECKING:
    from pychain.base.errors import DecodeError
    from pychain.chain.address import decode_address, encode_address
    from pychain.chain.block import Block, decode_block, new_block
    from pychain.chain.condition import Condition, Lock, Way, decode_condition, payable_condition
    from pychain.chain.hashes import hash_hex, parse_hash_hex
    from pychain.chain.header import Header, new_header
    from pychain.chain.spec import ChainSpec, packaged_spec, parse_spec
    from pychain.chain.target import bits_from_target, target_from_bits, work_from_bits
    from pychain.chain.transaction import Coinbase, Transfer, signed_message, signing_message, transfer_body
else:
    __getattr__, __dir__ = lazy_exports(
        __name__,
        {
            "pychain.base.errors": "DecodeError",
            "pychain.chain.address": "decode_address encode_address",
            "pychain.chain.block": "Block decode_block new_block",
            "pychain.chain.condition": "Condition Lock Way decode_condition payable_condition",
            "pychain.chain.hashes": "hash_hex parse_hash_hex",
            "pychain.chain.header": "Header new_header",
            "pychain.chain.spec": "ChainSpec packaged_spec parse_spec",
            "pychain.chain.target": "bits_from_target target_from_bits work_from_bits",
            "pychain.chain.transaction": "Coinbase Transfer signed_message signing_message transfer_body",
        },
    )

__all__ = [
    "Block",
    "ChainSpec",
    "Coinbase",
    "Condition",
    "DecodeError",
    "Header",
    "Lock",
    "Transfer",
    "Way",
    "bits_from_target",
    "decode_address",
    "decode_block",
    "decode_condition",
    "encode_address",
    "hash_hex",
    "new_block",
    "new_header",
    "packaged_spec",
    "parse_hash_hex",
    "parse_spec",
    "payable_condition",
    "signed_message",
    "signing_message",
    "target_from_bits",
    "transfer_body",
    "work_from_bits",
]
