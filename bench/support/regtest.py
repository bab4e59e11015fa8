"""Generates regtest chains for Bitcoin Core, whose transfers have one P2WPKH input and one output each."""

import hashlib
import struct
import subprocess
import time
from collections.abc import Iterator
from itertools import count, cycle, islice
from pathlib import Path

from chains import BITS, FEE, Shape

from pychain.base.codec import compact_size
from pychain.chain import Header, new_header, parse_hash_hex, target_from_bits
from pychain.daemon.chain_files.format import write_chain
from pychain.native import merkle_root, sha256d
from support.secp256k1 import PrivateKey

GENESIS = parse_hash_hex("0f9188f13cb7b2c71f2a335e3a4fc328bf5beb436012afca590b1a11466e2206")
MAGIC = bytes.fromhex("fabfb5da")
MATURITY = 100
SUBSIDY = 50 * 10**8
VERSION, FINAL_SEQUENCE, NO_LOCK, SIGHASH_ALL = (struct.pack("<I", each) for each in (2, 2**32 - 1, 0, 1))

type Transaction = tuple[bytes, bytes]
"""A txid, and the serialised transaction with its witness."""


def with_length(data: bytes) -> bytes:
    return compact_size(len(data)) + data


def transaction(outpoint: bytes, script: bytes, outputs: list[bytes], witness: list[bytes]) -> Transaction:
    """Returns a transaction with a single input, serialised as in BIP 144."""
    middle = b"".join((b"\1", outpoint, with_length(script), FINAL_SEQUENCE, compact_size(len(outputs)), *outputs))
    stack = compact_size(len(witness)) + b"".join(map(with_length, witness))
    return sha256d(VERSION + middle + NO_LOCK), VERSION + b"\0\1" + middle + stack + NO_LOCK


class Holder:
    """A key with one coin, which it pays to itself repeatedly, because Core's work does not depend on the recipient."""

    def __init__(self, number: int, value: int) -> None:
        self._key = PrivateKey(number + 1)
        self._hash = hashlib.new("ripemd160", hashlib.sha256(self._key.public).digest()).digest()
        self._value = value
        self.outpoint = b""

    def output(self) -> bytes:
        return struct.pack("<Q", self._value) + with_length(b"\0" + with_length(self._hash))

    def pay(self) -> Transaction:
        """Returns a transaction that spends the coin, signed as in BIP 143."""
        script_code = with_length(b"\x76\xa9" + with_length(self._hash) + b"\x88\xac")
        input_fields = self.outpoint + script_code + struct.pack("<Q", self._value) + FINAL_SEQUENCE
        self._value -= FEE
        new_output = self.output()
        preimage = (
            VERSION,
            sha256d(self.outpoint),
            sha256d(FINAL_SEQUENCE),
            input_fields,
            sha256d(new_output),
            NO_LOCK,
            SIGHASH_ALL,
        )
        signature = self._key.sign(sha256d(b"".join(preimage))) + SIGHASH_ALL[:1]
        txid, raw = transaction(self.outpoint, b"", [new_output], [signature, self._key.public])
        self.outpoint = txid + bytes(4)
        return txid, raw


def mine_block(
    parent: bytes, height: int, time_s: int, transfers: list[Transaction], funded: list[Holder]
) -> tuple[Header, bytes]:
    """Returns the header and the coinbase of a block with these transfers. The coinbase pays the `funded` holders."""
    witnesses = merkle_root(bytes(32) + b"".join([sha256d(raw) for _, raw in transfers]))
    commitment = bytes(8) + with_length(
        b"\x6a" + with_length(bytes.fromhex("aa21a9ed") + sha256d(witnesses + bytes(32)))
    )
    number = with_length(height.to_bytes(height.bit_length() // 8 + 1, "little"))  # BIP 34
    script = (number if height > 16 else bytes((0x50 + height,))) + b"\0"
    outputs = [*map(Holder.output, funded), commitment]
    coinbase_id, coinbase = transaction(bytes(32) + FINAL_SEQUENCE, script, outputs, [bytes(32)])
    for index, holder in enumerate(funded):
        holder.outpoint = coinbase_id + struct.pack("<I", index)
    root = merkle_root(coinbase_id + b"".join([txid for txid, _ in transfers]))
    candidates = (new_header(4, parent, root, time_s, BITS, nonce) for nonce in count())
    return next(each for each in candidates if int.from_bytes(each.hash, "little") <= target_from_bits(BITS)), coinbase


def blocks(holders: list[Holder], shape: Shape) -> Iterator[bytes]:
    """Yields a block that funds the holders, empty blocks until their coins mature, and the full blocks of `shape`.

    The last timestamp is the current time, because a node whose tip is a day old serves no blocks.
    """
    last = MATURITY + (shape.accounts + shape.transfers) // shape.per_block
    tip, payers, begin = GENESIS, cycle(holders), int(time.time()) - last
    for height in range(1, last + 1):
        transfers = [holder.pay() for holder in islice(payers, shape.per_block if height > MATURITY else 0)]
        header, coinbase = mine_block(tip, height, begin + height, transfers, holders if height == 1 else [])
        tip = header.hash
        yield b"".join((header.raw, compact_size(1 + len(transfers)), coinbase, *[raw for _, raw in transfers]))


def write(directory: Path, shape: Shape, spare_transfers: int) -> list[bytes]:
    """Write `chain.dat` for `-loadblock`. Returns `spare_transfers` transfers of each holder, valid on its tip."""
    holders = [Holder(number, SUBSIDY // shape.accounts) for number in range(shape.accounts)]
    with (directory / "chain.dat").open("wb") as out:
        write_chain(out, MAGIC, blocks(holders, shape))
    return [holder.pay()[1] for holder in holders * spare_transfers]


def write_funded_datadir(bitcoind: str, datadir: Path) -> bytes:
    """Create a data directory whose chain has a mature coin. Returns a transaction that spends the coin."""
    holder, chain = Holder(0, SUBSIDY), datadir.with_name("funded.dat")
    with chain.open("wb") as out:
        write_chain(out, MAGIC, blocks([holder], Shape(accounts=0, transfers=0)))
    datadir.mkdir()
    # `-fastprune` makes the block files small. A copy would otherwise fill the 17 MB that the node has reserved.
    command = [bitcoind, "-regtest", "-fastprune", f"-datadir={datadir}", "-disablewallet"]
    command += [
        f"-{name}=0" for name in ("connect", "dnsseed", "listen", "server", "checkblockindex", "printtoconsole")
    ]
    subprocess.run([*command, "-stopafterblockimport", f"-loadblock={chain}"], check=True)
    return holder.pay()[1]
