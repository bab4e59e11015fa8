"""Immutable chain data and its serialisation: specs, headers, blocks, transactions, targets and addresses.

This package checks no consensus rules. Decoders raise only `DecodeError`, and never allocate more than the size of
their input. A hash is 32 raw bytes ("internal order"), and `hash_hex` gives the form that is shown to people.
"""

from typing import TYPE_CHECKING

from pychain.base.lazy_exports import lazy_exports

if TYPE_CHECKING:
    from pychain.base.errors import DecodeError as DecodeError
    from pychain.chain.address import decode_address as decode_address, encode_address as encode_address
    from pychain.chain.block import Block as Block, decode_block as decode_block, new_block as new_block
    from pychain.chain.condition import (
        Condition as Condition,
        Lock as Lock,
        Way as Way,
        decode_condition as decode_condition,
        payable_condition as payable_condition,
    )
    from pychain.chain.hashes import hash_hex as hash_hex, parse_hash_hex as parse_hash_hex
    from pychain.chain.header import Header as Header, new_header as new_header
    from pychain.chain.spec import ChainSpec as ChainSpec, packaged_spec as packaged_spec, parse_spec as parse_spec
    from pychain.chain.target import (
        bits_from_target as bits_from_target,
        target_from_bits as target_from_bits,
        work_from_bits as work_from_bits,
    )
    from pychain.chain.transaction import (
        Coinbase as Coinbase,
        Transfer as Transfer,
        signed_message as signed_message,
        signing_message as signing_message,
        transfer_body as transfer_body,
    )
else:
    __getattr__, __dir__ = lazy_exports(__name__)
