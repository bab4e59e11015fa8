"""Every bound of the peer protocol, each a named constant with its reason.

Durations end in `_NS` and are nanoseconds. They fit networks from one block a second to one a minute; the few that must
follow the network's pace are functions of its chain spec.
"""

from __future__ import annotations

from typing import Final

from pychain.base.rate import Rate
from pychain.base.time import seconds

KIB: Final = 1024
MIB: Final = 1024 * KIB

# --- protocol versions

PROTOCOL_VERSION: Final = 1
"""The version we speak; it grows when a message changes its meaning, not when one is added."""

MIN_PROTOCOL_VERSION: Final = 1
"""The oldest version we still serve."""

# --- frames

LENGTH_BYTES: Final = 4
"""Width of a frame's big-endian length."""

FRAME_LIMIT_BEFORE_HELLO: Final = 4 * KIB
"""A hello takes under 1 KiB, so a peer that has not sent it gets no more of our memory than this."""

FRAME_FLOOR: Final = 256 * KIB
"""Room for the largest message that is not a block (2,000 headers, 160 KiB), however small the network's blocks are."""

FRAME_SLACK: Final = 64 * KIB
"""Type byte, MessagePack heads and fields beside the largest payload."""


UNASKED_FRAME: Final = FRAME_FLOOR + FRAME_SLACK
"""The largest frame payload after hello, in bytes, from a peer that was not asked for a block: a crowd of peers that
begin frames and do not end them costs this much each."""


def frame_limit(max_block_bytes: int) -> int:
    """The largest frame payload after hello, in bytes, on a network with blocks of at most `max_block_bytes`."""
    return max(max_block_bytes, FRAME_FLOOR) + FRAME_SLACK


UNSENT_PAUSE: Final = MIB
"""Unsent bytes of one peer from which on no more is served to it: a second of reading at 8 Mbit/s. So its own requests
cannot get it disconnected."""


def unsent_limit(max_block_bytes: int) -> int:
    """Unsent bytes at which a peer is disconnected. One that reads at all never falls so far behind: nothing more is
    served to it from `UNSENT_PAUSE` on, and the last thing served is a frame at most."""
    return 2 * (UNSENT_PAUSE + frame_limit(max_block_bytes))


SERVING_BYTES: Final = 32 * MIB
"""Blocks for all peers together that are read from disk or wait to be read by a peer. The next ones are served when
there is room again, to each peer in turn."""

SERVING_STALL_NS: Final = seconds(1)
"""While others wait for that room, a peer that has taken nothing for this long is disconnected."""


# --- counts and sizes inside messages

HASH_BYTES: Final = 32
HEADER_BYTES: Final = 80

MAX_HEADERS: Final = 2000
"""Headers in one message (Bitcoin's number): 160 KB, milliseconds of hashing; a shorter answer means "no more"."""

MAX_LOCATOR: Final = 101
"""Hashes in a locator: ten consecutive ones, then doubling steps, cover 2^32 blocks with 42 (Core allows 101)."""

MAX_INV: Final = 1000
"""Hashes in one inv, want or missing: 34 KB; so the work to serve one `want` is bounded."""

MAX_TXS: Final = 1000
"""Raw transactions in one message: as many as one `want` can name."""

MAX_BLOCK_TXS: Final = 5000
"""Transactions of a compact block that can be requested, or sent along with it: above this the whole block is the
simpler answer."""

MAX_SHORT_IDS_BYTES: Final = 256 * KIB
"""Short ids of a compact block, 6 bytes each: 43,000 transactions, more than a block of 4 MB can hold."""

MAX_TX_BYTES: Final = 4 * KIB
"""One raw transaction on the wire. The consensus rules are stricter; this only bounds what reaches them."""

TXS_BATCH_BYTES: Final = 128 * KIB
"""Raw transactions are sent in messages of about this size, so that a ping never waits behind a long frame."""

MAX_ADDRS: Final = 1000
"""Addresses in one message (Bitcoin's number)."""

MAX_AGENT: Final = 256
"""Characters of the agent string (Bitcoin's number): it is stored for each peer and printed in logs."""

MAX_NAMED_VALUES: Final = 32
MAX_VALUE_NAME: Final = 32
"""Values at the end of hello, and characters of their names: room for many versions, within the frame of a hello."""

MAX_ADDRESS_TEXT: Final = 128
"""Characters of a multiaddr on the wire: an IPv6 one with a peer id takes 112."""

MAX_GOODBYE_CODE: Final = 32
"""Characters of a goodbye's code, with room for codes we do not know yet."""

MAX_GOODBYE_TEXT: Final = 256
"""Characters of a goodbye's text; naming two genesis hashes takes 200."""

MAX_DNS_NAME: Final = 253
"""Characters of a host name (RFC 1035, 255 octets on the wire)."""

# --- connection life

DIAL_TIMEOUT_NS: Final = seconds(5)
"""A TCP connect that has not completed: three SYN retransmissions."""

CHANNEL_TIMEOUT_NS: Final = seconds(10)
"""From the open stream to the end of the channel's handshake: many times two round trips on the slowest link."""

MAX_CHANNEL_HANDSHAKE: Final = 4 * KIB
"""Bytes that the other side may send before the channel is established; a Noise handshake takes a few hundred."""

HELLO_TIMEOUT_NS: Final = seconds(10)
"""From the established channel to the peer's hello; a silent peer must not hold a slot."""

PING_INTERVAL_NS: Final = seconds(15)
"""Default mean time between two looks for silent peers, which are pinged; each is drawn between 0.5 and 1.5 times this,
so that nodes do not fall into step."""

PINGS_LEFT_OUT: Final = 7
"""A peer that talks needs no ping to show that it lives. Each eighth one, after 2 minutes as in Bitcoin Core, measures
its round-trip time all the same."""

PING_TIMEOUT_NS: Final = seconds(45)
"""A connection without a pong for this long is dead. Longer than a short partition or a busy machine; other peers are
asked for what a silent peer does not deliver within the request timeouts, far earlier."""

# --- connection slots

MAX_OUTBOUND: Final = 8
"""Automatic outbound connections (Core's number): hard to eclipse, cheap to keep."""

MAX_BLOCKS_ONLY: Final = 2
"""Further ones over which only blocks go (Core's number): who maps the network by transactions and addresses does not
see them."""

FEELER_INTERVAL_NS: Final = seconds(120)
"""Mean time between two feelers: dials that only find out whether a new address answers (Core's number)."""

MAX_HALF_OPEN: Final = 256
"""Inbound connections whose handshake is not complete; for another one the oldest of the largest network group is
closed. An honest one needs three round trips, and a flood of 600 a second leaves it 0.4 s."""

MAX_INBOUND: Final = 117
"""Inbound connections (Core's 125 less the outbound ones)."""

MAX_MANUAL: Final = 64
"""Manual peers, in addition to the other slots."""

MAX_OWN_ADDRESSES: Final = 16
"""Our own addresses, remembered after dialling ourselves."""

DIAL_SPACING_NS: Final = seconds(0.1)
"""Between two automatic dials: eight slots fill within a second, and a table of dead addresses is not hammered."""

DIAL_IDLE_NS: Final = seconds(10)
"""Wait before looking again when the table had no address to dial."""

REDIAL_BASE_NS: Final = seconds(1)
"""First wait before a manual peer is dialled again; it doubles with each failure."""

REDIAL_MAX_NS: Final = seconds(30)
"""Longest wait for a manual peer: the operator asked for it, so it is tried about twice a minute."""

REDIAL_RESET_NS: Final = seconds(30)
"""A connection that lasted this long resets the backoff of its address; a shorter one counts as a failure."""

EVICTION_PROTECTED_GROUPS: Final = 4
EVICTION_PROTECTED: Final = 8
"""Inbound peers protected from eviction by a secret order of their network groups, and by each of ping, latest block
and latest transaction (Core: 4, 8, 4, 4)."""

# --- relay and requests

KNOWN_TXS: Final = 2500
"""Transactions remembered as known to one peer: seconds of the heaviest traffic, at most 0.8 MB. Forgetting one costs
only a repeated 32-byte announcement."""

KNOWN_BLOCKS: Final = 512
"""Blocks remembered as known to one peer: eight minutes on the fastest network."""

MAX_UNACKNOWLEDGED: Final = 3000
"""Announced transactions that a peer has not worked through, at which announcements to it pause. One more full `inv`
and `MAX_REQUESTS_IN_FLIGHT` still fit into the `MAX_ANNOUNCED_BY_PEER` that it remembers."""

ACKNOWLEDGED_AT_ONCE: Final = 1000
"""Announcements that are acknowledged by one `inv_ack`. It is below `MAX_UNACKNOWLEDGED`, so a sender never waits for
an acknowledgement that is not due."""

UNREQUESTED_NS: Final = seconds(1)
"""A peer of version 0.3 sends no `inv_ack`. If it has requested nothing for this long and then answers a ping, it has
received the announced transactions from others."""

MAX_UNTAKEN: Final = MAX_UNACKNOWLEDGED
UNTAKEN_NS: Final = UNREQUESTED_NS
"""The names under which versions 0.2 and 0.3 documented these two limits."""

UNSENT_ANNOUNCEMENTS: Final = 256 * KIB
"""Unsent bytes of a peer at which announcements of transactions to it pause."""

INV_SEND_RATE: Final = Rate(tokens=25, period_ns=seconds(1), burst=75)
"""Our announcements of transactions to one peer, in messages: up to 25,000 transactions a second. A peer that is paused
for a minute, the longest that a connection survives, finds fewer of them than the burst of `MESSAGE_RATE`."""

WANT_SEND_RATE: Final = Rate(tokens=200, period_ns=seconds(1), burst=400)
"""Our requests for transactions to one peer, in messages. Each is answered by a `txs` and perhaps a `missing`, so this
also keeps the peer within our `MESSAGE_RATE`, however other peers make us split the requests."""

REPLAY_RATE: Final = Rate(tokens=100, period_ns=seconds(1), burst=100)
"""Messages that announce old transactions again, to all peers together: a few percent of a core, however many ask."""

GET_MEMPOOL_DELAY_NS: Final = seconds(2)
"""Time from a missed transaction to our `get_mempool`. A gap in an account's sequences often closes by itself."""

GET_MEMPOOL_INTERVAL_NS: Final = seconds(10)
"""Minimum time between two of them to one peer."""

OVERLOOKED_S: Final = 20
"""If a block has room for a transaction that is older than this, the miner probably lacks it, and the mempool is
announced again. This is also the minimum time between two such replays."""

REPLAYED_A_SECOND: Final = 1000
"""Those replays are spaced so that they announce no more than this to each peer on average."""

MAX_ANNOUNCED_HEADERS: Final = 8
"""New tips announced by their headers; a longer reorganisation is announced by the tip's hash and fetched by
get_headers (Core's MAX_BLOCKS_TO_ANNOUNCE)."""

TRICKLE_OUTBOUND_NS: Final = seconds(0.2)
"""Mean delay of transaction announcements to outbound peers: hides where a transaction came from, and batches."""

TRICKLE_INBOUND_NS: Final = seconds(0.5)
"""The same for inbound peers, longer, since a monitor would be among them (Core: 2 s and 5 s, at 600 s per block)."""

TRICKLE_DEV_NS: Final = seconds(0.01)
"""The same on development networks: nobody has to hide there, and tests wait for each transaction."""

NO_TRANSACTIONS: Final = 2**64 - 1
"""The fee filter of a peer that wants no transactions at all."""

FEE_FILTER_INTERVAL_NS: Final = seconds(10)
"""Minimum time between two fee filters sent to one peer."""

TX_TIMEOUT_NS: Final = seconds(2)
"""After this, the next announcer is asked for a transaction that was not delivered."""

BLOCK_TIMEOUT_MIN_NS: Final = seconds(2)
BLOCK_TIMEOUT_MAX_NS: Final = seconds(20)
"""Another peer is asked for a block that was not delivered within two block spacings, within these bounds."""


TIP_PATIENCE_MIN_NS: Final = seconds(0.5)
TIP_PATIENCE_MAX_NS: Final = seconds(2)


def tip_patience_ns(spacing_s: int) -> int:
    """After this, a second peer is asked for a new block as well: a tenth of the spacing, within bounds. The first may
    still deliver it."""
    return min(max(seconds(spacing_s / 10), TIP_PATIENCE_MIN_NS), TIP_PATIENCE_MAX_NS)


def block_timeout_ns(spacing_s: int) -> int:
    """How long one peer may take to deliver a block on a network with `spacing_s` seconds between blocks."""
    return min(max(seconds(2 * spacing_s), BLOCK_TIMEOUT_MIN_NS), BLOCK_TIMEOUT_MAX_NS)


PUSHING_PEERS: Final = 3
"""Peers that we ask to push new blocks to us, as in BIP 152: more would cost traffic, fewer would let one delay us."""

COMPACT_SOURCES: Final = 3
"""Peers from which one compact block is completed at the same time, one place kept for an outbound one (Core's
number)."""

COMPACT_TIMEOUT_NS: Final = seconds(2)
"""After this a compact block is given up, and the whole block requested."""

PREFILLED_BYTES: Final = 10 * KIB
"""Transactions that we did not have ourselves are sent along with a compact block, up to this size (BIP 152)."""

MAX_REQUESTS_IN_FLIGHT: Final = 256
"""Pending requests to one peer; further ones wait."""

MAX_ANNOUNCED_BY_PEER: Final = 5000
"""Objects that one peer has announced and that we neither got nor gave up (Core's number)."""

MAX_OBJECTS_TRACKED: Final = 50_000
"""The same over all peers, under 1 KB each. When it is reached, each peer may still announce its even share, so that
attackers cannot crowd out the others; at most twice as many objects are tracked."""

# --- addresses

ADDRESS_BUCKET_SIZE: Final = 16

NEW_BUCKETS: Final = 256
"""For addresses that we only heard of (Core: 1024 of 64)."""

TRIED_BUCKETS: Final = 64
"""For addresses that have answered a dial (Core: 256 of 64)."""

BUCKETS_A_SOURCE: Final = 8
"""The new buckets that one network group can reach by what it says, and the tried ones that its own addresses can: 128
addresses."""

ADDRESS_BUCKETS: Final = 4
"""Buckets of one new address, each from another source (Core: 8)."""

MAX_ADDRESS_TABLE: Final = ADDRESS_BUCKET_SIZE * (NEW_BUCKETS + TRIED_BUCKETS)
"""Addresses in the table: enough to find a live one, 1 MB."""

TRIED_KEPT_S: Final = 4 * 3600
"""A tried address that answered this recently is not replaced by another one."""

ADDRESS_STALE_FAILURES: Final = 3
"""Failed dials in a row from which an address is not told to others, and is the first to be replaced."""

EXTERNAL_WITNESSES: Final = 3
"""Network groups that must see us at the same address before we believe it."""

LEAST_HEARSAY_PORT: Final = 1024
"""Ports below belong to other services: a stranger must not make us knock there (Core has a list of such ports)."""

ADDRS_ANSWER_SHARE_PERCENT: Final = 23
ADDRS_ANSWER_FLOOR: Final = 64
"""An answer holds at most 23 % of the table (Core's number), so that mapping the network takes many nodes; a table up
to the floor is sent whole, since a small network has nothing to hide and must find its nodes."""

ADDRS_RATE: Final = Rate(tokens=1, period_ns=seconds(10), burst=MAX_ADDRS)
"""Unrequested addresses accepted from one peer (Core: 0.1 per second); a get_addrs to it adds one full answer."""

MAX_RELAYED_ADDRS: Final = 10
"""Addresses relayed in one message; a message with more is an answer, and not relayed (Core's number)."""

ADDRESS_RELAY_PEERS: Final = 2
"""Peers to which a new address is relayed (Core's number): it reaches most nodes, at the cost of a few messages each.
"""

ADDRESS_RELAY_DELAY_NS: Final = seconds(30)
"""Mean delay of that (Core's number), drawn between 0.5 and 1.5 times this: hides who met the node, and brings many
addresses in one message."""

ADDRESS_RELAY_AGE_S: Final = 600
"""An address last seen longer ago is not relayed (Core's number): nodes learn of old addresses by get_addrs."""

ADDRESS_HORIZON_S: Final = 30 * 86_400
"""An address nobody has seen for 30 days is dropped first (Core's number)."""

ADDRESS_FUTURE_S: Final = 600
"""A "last seen" further in the future than this comes from a wrong clock or a lie, and is read as `ADDRESS_DOUBT_S`
ago."""

ADDRESS_DOUBT_S: Final = 5 * 86_400

ADDRESS_HEARSAY_S: Final = 2 * 3600
"""Hearsay is aged by two hours, so that an address that goes in circles does not stay fresh for ever (Core's penalty).
"""

ADDRESS_REFRESH_S: Final = 20 * 60
"""A newer report of a known address is used only if it is newer by this much."""

ADDRESS_RETRY_BASE_S: Final = 10
ADDRESS_RETRY_MAX_S: Final = 3600
"""Wait between two dials of one address, doubled with each failure after the first, up to an hour."""

ADDRESS_MAX_FAILURES: Final = 10
"""Consecutive failed dials after which an address is forgotten."""

ADDRESS_DRAWS: Final = 64
"""Table entries looked at for one dial."""

# --- misbehaviour

MISBEHAVIOUR_THRESHOLD: Final = 100
"""Points at which a peer is disconnected and its host discouraged."""

MISBEHAVIOUR_DECAY_NS: Final = seconds(10)
"""One point is forgiven per this time, so that small faults of a long connection never add up."""

DISCOURAGEMENT_NS: Final = seconds(3600)
"""A discouraged host is avoided for an hour: long enough against a nuisance, short for the address's next owner."""

MAX_DISCOURAGED: Final = 4096
"""Hosts remembered as discouraged; the oldest are forgotten first."""

MAX_BANS: Final = 1024
"""The operator's bans, each of which is compared with every new connection."""

DEFAULT_BAN_S: Final = 86_400
"""Duration of a ban unless stated (Core's default)."""

# --- inbound message rates: never reached by an honest peer, even when its messages pile up during a pause

MESSAGE_RATE: Final = Rate(tokens=1_000, period_ns=seconds(1), burst=2_000)
"""Messages of all kinds, including unknown ones and unrequested blocks: each costs microseconds, however small it is.
"""

PING_RATE: Final = Rate(tokens=2, period_ns=seconds(1), burst=60)
"""Each costs a pong; an honest peer sends one in 15 s."""

GET_ADDRS_RATE: Final = Rate(tokens=1, period_ns=seconds(60), burst=3)
"""Answered once per connection."""

ADDRS_MESSAGE_RATE: Final = Rate(tokens=1, period_ns=seconds(1), burst=30)
"""Messages; their entries are limited by `ADDRS_RATE`."""

INV_RATE: Final = Rate(tokens=50_000, period_ns=seconds(1), burst=100_000)
"""Hashes; more than a node can look at from all peers together, so anything faster is useless."""

WANT_RATE: Final = Rate(tokens=50_000, period_ns=seconds(1), burst=100_000)
"""Hashes; the bytes served for them are bounded by the send queue."""

TXS_RATE: Final = Rate(tokens=50_000, period_ns=seconds(1), burst=100_000)
"""Transactions; `ledger.transfers` bounds the unrequested ones and takes the peers in turn."""

GET_BLOCK_TXS_RATE: Final = Rate(tokens=50, period_ns=seconds(1), burst=200)
"""An honest peer sends one a block, and blocks come quickly on dev networks. The send queue bounds the bytes."""

PUSH_BLOCKS_RATE: Final = Rate(tokens=10, period_ns=seconds(1), burst=100)
"""An honest peer sends one when another peer was faster with a block."""

GET_HEADERS_RATE: Final = Rate(tokens=100, period_ns=seconds(1), burst=50)
"""Each costs up to 2,000 header reads, a third of a millisecond; a syncing peer sends one after each answer."""

HEADERS_RATE: Final = Rate(tokens=100, period_ns=seconds(1), burst=5000)
"""Messages; the burst lets a dev network mine thousands of blocks in a row."""

GET_MEMPOOL_RATE: Final = Rate(tokens=1, period_ns=seconds(5), burst=20)
"""An honest peer sends at most one in `GET_MEMPOOL_INTERVAL_NS`. `REPLAY_RATE` bounds the work for them."""

INV_ACK_RATE: Final = Rate(tokens=100, period_ns=seconds(1), burst=200)
"""An honest peer sends one for a thousand announced transactions."""

OBSERVED_RATE: Final = Rate(tokens=1, period_ns=seconds(60), burst=3)
"""One a connection."""

FEE_FILTER_RATE: Final = Rate(tokens=1, period_ns=seconds(1), burst=30)
"""An honest peer sends one in 10 s."""

# --- how fast we send: below the rates above, also if a peer reads the messages of a 30 s pause at once


def new_blocks_pace(*, is_dev: bool) -> Rate:
    """Headers that we announce, and separately blocks that we push. In 30 s each takes a fifth of the burst of
    `MESSAGE_RATE`. Tests on development networks wait for each block, so there only `HEADERS_RATE` is the bound."""
    return Rate(tokens=80, period_ns=seconds(1), burst=1_000) if is_dev else Rate(10, seconds(1), 100)


GET_HEADERS_PACE: Final = Rate(tokens=80, period_ns=seconds(1), burst=40)
"""To one peer; each waits for the answer to the last. It allows 160,000 headers a second."""

WANT_BLOCKS_PACE: Final = Rate(tokens=40_000, period_ns=seconds(1), burst=50_000)
"""Hashes of requested blocks."""

WANT_MESSAGES_PACE: Final = Rate(tokens=200, period_ns=seconds(1), burst=400)
"""Rounds of block requests, each at most one `want` to each peer. Beyond it a peer is asked only once it has delivered
all blocks, so that each message has up to `SYNC_BLOCKS_A_PEER` hashes."""

GET_BLOCK_TXS_PACE: Final = Rate(tokens=25, period_ns=seconds(1), burst=100)
"""Beyond it the whole block is requested."""

PUSH_BLOCKS_PACE: Final = Rate(tokens=2, period_ns=seconds(1), burst=30)
"""Changes of the peers that push blocks to us."""

PING_PACE: Final = Rate(tokens=1, period_ns=seconds(1), burst=30)
"""To one peer, however often the operator asks for a ping."""

# --- sync

HEADERS_PATIENCE_NS: Final = seconds(1)
PRESYNC_PATIENCE_NS: Final = seconds(30)
"""After the first without an answer, or the second without a better chain, others are asked for headers too, twice as
many each time: no stranger is waited for alone."""

HEADERS_TIMEOUT_NS: Final = seconds(10)
"""An answer to get_headers: 160 KB at most."""

LACKS_NS: Final = seconds(60)
"""A peer that did not have a block is asked for it again after this long: its copy may have been damaged, and fetched
since. One useless request per minute costs nothing."""

SYNC_BYTES_IN_FLIGHT: Final = 32 * KIB * KIB
"""Blocks in flight, by their usual size: fills a fast line with a bounded share of memory."""

SYNC_BLOCKS_MIN: Final = 16
SYNC_BLOCKS_MAX: Final = 512
"""Bounds for the number of blocks in flight, whatever their size."""

SYNC_BLOCKS_A_PEER: Final = 128
"""Blocks in flight from one peer: several peers share even a short window."""

SYNC_BLOCKS_START: Final = 16
"""The same for a peer that has not delivered any yet: three round trips of timely answers raise it to the full number,
and a crowd of silent peers holds up little."""

SYNC_STALLS_MAX: Final = 4
"""Consecutive block timeouts, with nothing delivered, at which a peer is disconnected."""
