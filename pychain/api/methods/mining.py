"""Mining: templates for external miners, blocks from them, and blocks on demand."""

from __future__ import annotations

from dataclasses import replace
from typing import Annotated, Literal

from msgspec import UNSET, Meta, Struct, UnsetType

from pychain.api.context import Context
from pychain.api.errors import Code, RpcError, granted
from pychain.api.method import Group
from pychain.api.methods.lookups import from_hex, parsed_transfer, payable_key
from pychain.api.render import rendered
from pychain.api.services.generate import search_block
from pychain.api.services.proposal import judge_proposal
from pychain.api.services.waiting import long_poll_id, wait_for_template
from pychain.api.types import Address, Bits, Count, Difficulty, HashHex, Height, Hex, Ignored, Target
from pychain.api.views.stratum import StratumInfo
from pychain.api.views.targets import bits_hex, difficulty, target_hex
from pychain.api.views.templates import TemplateView, template_view
from pychain.base.errors import DecodeError
from pychain.chain.address import encode_address
from pychain.chain.block import Block, decode_block
from pychain.chain.hashes import HASH_BYTES, hash_hex, parse_hash_hex
from pychain.chain.header import PREV_HASH, decode_header
from pychain.chain.transaction import MIN_EXTRA_BYTES, Transfer
from pychain.ledger.template import BlockTemplate
from pychain.ledger.tree import Entry
from pychain.node.requests import GetTemplate, Refused, SetMining, SubmitBlock, SubmitHeader
from pychain.wallet.keys import dev_key

group = Group("mining", "Mining")

DEFAULT_TRIES = 1_000_000
"""As in Core: enough on a dev network, and a bound on any other."""
HASH_RATE_BLOCKS = 120
"""Blocks over which the network's hash rate is estimated, as in Core."""
MAX_SAME_BITS = 2_016
"""The most blocks since the last change of difficulty: as in Bitcoin, since on some networks it never changes."""
INCONCLUSIVE = "inconclusive"
BAD_ADDRESS = {Code.INVALID_ADDRESS_OR_KEY: "not an address of this network, or one that cannot be paid"}
SearchTries = Annotated[int, Meta(ge=1, le=2**63 - 1)]


class NextBlock(Struct, kw_only=True):
    """The requirements of the block after the tip."""

    height: Height
    bits: Bits
    target: Target
    difficulty: Difficulty


class MiningInfo(Struct, kw_only=True):
    """The state of mining. `hashespersec` is the node's own rate, `networkhashps` is estimated from the chain."""

    chain: str
    blocks: Height
    bits: Bits
    target: Target
    difficulty: Difficulty
    networkhashps: float
    pooledtx: Count
    next: NextBlock
    mining: bool
    threads: Count
    hashespersec: float
    interval: Annotated[
        float | None, Meta(description="mean seconds between blocks mined here, if a dev network spaces them")
    ]
    miningaddress: Address | UnsetType = UNSET
    currentblocktx: Count | UnsetType = UNSET


class TemplateRequest(Struct, kw_only=True):
    """BIP 22's request object. The coinbase pays `address`, by default the node's mining address; without one, on a dev
    network, the first of its well-known keys.
    """

    mode: Annotated[
        Literal["template", "proposal"], Meta(description="`proposal` (BIP 23): check the block in `data`")
    ] = "template"
    data: Hex | None = None
    capabilities: list[str] = []
    rules: list[str] = []
    longpollid: str | None = None
    address: Address | None = None


class GeneratedBlock(Struct, kw_only=True):
    """A block mined on demand. `hex` is present if it was not submitted."""

    hash: HashHex
    hex: Hex | UnsetType = UNSET


@group.method()
def getmininginfo(context: Context) -> MiningInfo:
    """The state of mining."""
    queries, miner = context.queries, context.machine.miner
    tip = queries.tip
    next_bits = queries.next_bits(tip)
    template, recipient = miner.template, queries.mining_to
    return MiningInfo(
        chain=queries.spec.name,
        blocks=tip.height,
        bits=bits_hex(tip.header.bits),
        target=target_hex(tip.header.bits),
        difficulty=difficulty(tip.header.bits),
        networkhashps=network_hash_rate(tip),
        pooledtx=len(queries.mempool),
        next=NextBlock(
            height=tip.height + 1,
            bits=bits_hex(next_bits),
            target=target_hex(next_bits),
            difficulty=difficulty(next_bits),
        ),
        mining=queries.is_mining,
        threads=miner.threads,
        hashespersec=miner.hash_rate(),
        interval=queries.mine_interval_s,
        miningaddress=UNSET if recipient is None else encode_address(queries.spec.hrp, recipient),
        currentblocktx=UNSET if template is None else len(template.transfers),
    )


@group.method()
def getstratuminfo(context: Context) -> StratumInfo:
    """The Stratum miners: shares, rejects and estimated hash rates of workers and connections."""
    return context.stratum_info()


@group.method(errors={Code.INVALID_PARAMETER: "no blocks, or the chain is lower than that"}, example=(120,))
def getnetworkhashps(
    context: Context,
    nblocks: Annotated[
        int, Meta(ge=-1, description="1 or more, or -1 for those since the last change of difficulty")
    ] = HASH_RATE_BLOCKS,
    height: Annotated[int, Meta(ge=-1, description="height of the last of them, -1 for the tip")] = -1,
) -> float:
    """The network's hashes per second, from the work and time of a number of blocks."""
    queries = context.queries
    last = queries.tip if height == -1 else queries.at(height)
    if last is None:
        raise RpcError(Code.INVALID_PARAMETER, "Block does not exist at specified height")
    if nblocks == 0:
        raise RpcError(Code.INVALID_PARAMETER, "Invalid nblocks. Must be a positive number or -1.")
    if nblocks == -1:
        nblocks = _same_bits(last)
    return network_hash_rate(last, nblocks)


@group.method(errors=BAD_ADDRESS, example=(None,))
async def setmining(context: Context, address: Address | None) -> None:
    """Mine to an address from now on; null stops mining.

    On dev networks of fixed difficulty the node mines a block a second, unless `mine_interval_s` says otherwise.
    `generatetoaddress` and `dev_automine` mine at once.
    """
    await context.ask(SetMining(None if address is None else payable_key(context, address)))


@group.method(
    errors=BAD_ADDRESS
    | {
        Code.MISC_ERROR: "neither the call nor the node has an address to pay",
        Code.IN_INITIAL_DOWNLOAD: "the node is still syncing",
        Code.DESERIALIZATION_ERROR: "a proposal is not a block",
    },
    waits=True,
    example=({"rules": []},),
)
async def getblocktemplate(
    context: Context, template_request: TemplateRequest | None = None
) -> TemplateView | str | None:
    """A block to mine, as in BIP 22, with the whole coinbase in `coinbasetxn`.

    With the `longpollid` of an earlier answer, waits for a new tip, or after a minute for better paying transfers.
    `submitblock` takes header, count, coinbase and transactions in Bitcoin's framing. In the mode `proposal` the result
    is null if the block in `data` would be valid on the tip, apart from its proof of work, or the reason why not.
    """
    request = template_request or TemplateRequest()
    if request.mode == "proposal":
        return await judge_proposal(context.backend, _block(request.data or ""))
    queries = context.queries
    recipient = queries.mining_to if request.address is None else payable_key(context, request.address)
    if recipient is None and queries.spec.dev:
        recipient = dev_key(0).public_key
    if recipient is None:
        raise RpcError(Code.MISC_ERROR, "there is no address to pay: give one, or set the node's mining address")
    if queries.sync().behind:
        raise RpcError(Code.IN_INITIAL_DOWNLOAD, f"{queries.spec.name} is still syncing")
    if request.longpollid is not None:
        await wait_for_template(context.backend, request.longpollid)
    template = await _template(context)
    context.mined_on = template.prev_hash
    poll_id = long_poll_id(context.backend, template.prev_hash)
    coinbase = template.coinbase(recipient, context.backend.entropy.bytes(MIN_EXTRA_BYTES))
    return await rendered(
        context.backend, lambda: template_view(template, coinbase, poll_id, queries.next_rules.max_block_bytes)
    )


@group.method(errors={Code.DESERIALIZATION_ERROR: "the hex is not a block"}, example=("00",))
async def submitblock(context: Context, hexdata: Hex, dummy: Ignored = None) -> str | None:
    """Submit a block. Null once it is the durable tip, else the reason as in BIP 22.

    The reason is a rule's code, `duplicate`, `duplicate-invalid`, `duplicate-inconclusive`, or `inconclusive` for a
    block that is valid but not on the best chain.

    A dev network of fixed difficulty takes a block a second from miners: one on the latest template that comes earlier
    is held until it is due, and another one meanwhile is `inconclusive`. `--mine-interval 0` takes all at once.
    """
    raw = _block(hexdata)
    return await _submit(context, raw, is_paced=raw[PREV_HASH] == context.mined_on)


@group.method(
    errors={
        Code.DESERIALIZATION_ERROR: "the hex is not a header",
        Code.VERIFY_ERROR: "it breaks a rule, or its parent is unknown",
    },
    example=("00" * 80,),
)
async def submitheader(context: Context, hexdata: Hex) -> None:
    """Submit a header without its block: if it is valid, the node fetches the block from its peers."""
    try:
        header = decode_header(from_hex(hexdata, "Block header"))
    except DecodeError as error:
        raise RpcError(Code.DESERIALIZATION_ERROR, f"Block header decode failed: {error}") from None
    if context.queries.entry(header.prev_hash) is None:
        parent = hash_hex(header.prev_hash)
        raise RpcError(Code.VERIFY_ERROR, f"Must submit previous header ({parent}) first")
    answer = await context.ask(SubmitHeader(header))
    if isinstance(answer, Refused):
        raise RpcError(Code.VERIFY_ERROR, f"{answer.code}: {answer.text}")


@group.method(errors=BAD_ADDRESS | {Code.MISC_ERROR: "a block was refused"}, waits=True, example=(1, "dpyc1..."))
async def generatetoaddress(
    context: Context,
    nblocks: Annotated[int, Meta(ge=0, le=1_000_000)],
    address: Address,
    maxtries: SearchTries = DEFAULT_TRIES,
) -> list[HashHex]:
    """Mine blocks to an address, one after the other, and return their hashes: fewer if `maxtries` hashes run out.

    A block's time must be above the median of the last eleven. So with more than six blocks a second, or a clock that
    stands still, the times run ahead of the clock, and no block is valid that is ahead by more than the network's
    `max_future_s`: two hours on `dev`, or 43,000 blocks at once. `dev_shiftclock` and `setmocktime` move the clock on.
    """
    recipient = payable_key(context, address)
    hashes: list[HashHex] = []
    try:
        while len(hashes) < nblocks and maxtries:
            block, tries = await search_block(context.backend, await _template(context), recipient, maxtries)
            maxtries -= tries
            if block is not None and await _extended(context, block):
                hashes.append(hash_hex(block.hash))
    except RpcError as error:
        if not hashes:
            raise
        mined = f"{len(hashes)} of {nblocks} blocks were mined, the last is {hashes[-1]}"
        raise RpcError(error.code, f"{error.message} ({mined})") from None
    return hashes


@group.method(
    errors=BAD_ADDRESS
    | {
        Code.DESERIALIZATION_ERROR: "neither a transaction's hex nor a txid",
        Code.VERIFY_ERROR: "the block would not be valid",
        Code.MISC_ERROR: "no block was found, or the tip moved first",
    },
    waits=True,
    example=("dpyc1...", []),
)
async def generateblock(
    context: Context, output: Address, transactions: list[Hex], submit: bool = True
) -> GeneratedBlock:
    """Mine one block to an address, with exactly these transactions, in this order: hex, or txids in the mempool."""
    recipient = payable_key(context, output)
    transfers = tuple(_transfer(context, text) for text in transactions)
    template = await _template(context)
    fees = sum(transfer.fee for transfer in transfers)
    template = replace(
        template, transfers=transfers, fees=fees, coinbase_amount=template.coinbase_amount - template.fees + fees
    )
    block, _ = await search_block(context.backend, template, recipient, DEFAULT_TRIES)
    if block is None:
        raise RpcError(Code.MISC_ERROR, f"no block was found in {DEFAULT_TRIES} tries")
    if not submit:
        return GeneratedBlock(hash=hash_hex(block.hash), hex=block.raw.hex())
    refused = await _submit(context, block.raw)
    if refused == INCONCLUSIVE:
        raise RpcError(Code.MISC_ERROR, "another block became the tip first")
    if refused is not None:
        raise RpcError(Code.VERIFY_ERROR, f"the block is not valid: {refused}")
    return GeneratedBlock(hash=hash_hex(block.hash))


async def _template(context: Context) -> BlockTemplate:
    template = await context.ask(GetTemplate())
    granted(template)
    assert isinstance(template, BlockTemplate)
    return template


def _block(text: Hex) -> bytes:
    """The raw block behind hex digits."""
    raw = from_hex(text, "Block")
    try:
        decode_block(raw)
    except DecodeError as error:
        raise RpcError(Code.DESERIALIZATION_ERROR, f"Block decode failed: {error}") from None
    return raw


async def _submit(context: Context, raw: bytes, *, is_paced: bool = False) -> str | None:
    answer = await context.ask(SubmitBlock(raw, is_paced))
    granted(answer)
    assert answer is None or isinstance(answer, str)
    return answer


async def _extended(context: Context, block: Block) -> bool:
    """Submit a block that was just mined; False if another one became the tip first."""
    refused = await _submit(context, block.raw)
    if refused not in (None, INCONCLUSIVE):
        raise RpcError(Code.MISC_ERROR, f"the block was refused: {refused}")
    return refused is None


def _transfer(context: Context, text: Hex) -> Transfer:
    """A transfer from its hex, or by its txid from the mempool."""
    raw = from_hex(text, "TX")
    if len(raw) == HASH_BYTES:
        pending = context.queries.pending.get(parse_hash_hex(text))
        if pending is None:
            raise RpcError(Code.INVALID_ADDRESS_OR_KEY, f"Transaction {text} not in mempool")
        return pending.transfer
    return parsed_transfer(raw)


def network_hash_rate(tip: Entry, blocks: int = HASH_RATE_BLOCKS) -> float:
    """Hashes per second from the work and time of the last blocks up to `tip`; 0 if there are none."""
    first = tip.ancestor(max(1, tip.height - blocks)) if tip.height else tip
    elapsed = max(tip.header.time - first.header.time, 0)
    return (tip.work - first.work) / elapsed if elapsed else 0.0


def _same_bits(last: Entry) -> int:
    """Blocks up to `last` since the difficulty changed; one with a rule that changes it at each block."""
    first, count = last, 1
    while count < MAX_SAME_BITS and first.parent is not None and first.parent.header.bits == last.header.bits:
        first, count = first.parent, count + 1
    return count
