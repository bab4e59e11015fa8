"""Every bound of a libp2p connection, each a named constant with its reason."""

from __future__ import annotations

from typing import Final

from pychain.base.rate import Rate
from pychain.base.time import seconds

KIB: Final = 1024

# --- negotiation

MAX_PROTOCOL_NAME: Final = 256
"""Characters of a protocol's name; the longest in use have about 60."""

MAX_PROPOSALS: Final = 32
"""Protocols that one side may propose for a stream: nobody has so many versions of one thing."""

MAX_NEGOTIATION_BYTES: Final = 4 * KIB
"""Bytes of a negotiation, all proposals together."""

# --- streams

INITIAL_WINDOW: Final = 256 * KIB
"""What yamux lets each side send on a new stream before the other has asked for more."""

MAX_FRAME: Final = 64 * KIB - 48
"""Payload of the frames that we send: with its header it fits one Noise message, and other streams get their turn."""

MAX_STREAMS: Final = 64
"""Streams that each side may have open at a time, unless the application wants another number. Most use a handful, one
a protocol and request. (yamux lets a listener refuse more than 256 that it has not yet acknowledged.)"""

MAX_INBOUND_STREAMS: Final = MAX_STREAMS
MAX_OUTBOUND_STREAMS: Final = MAX_STREAMS
"""The names that version 0.2 had for `MAX_STREAMS`."""

MAX_UNREAD: Final = 4 * KIB * KIB
"""Bytes received and not yet consumed by the application, over all streams of a connection. Their windows together may
allow more, so the stream that passes this is reset."""

# --- messages

MAX_IDENTIFY: Final = 8 * KIB
"""Bytes of an identify message (go-libp2p's and js-libp2p's number)."""

MAX_ADDRESSES: Final = 64
"""Addresses that are kept of what one peer says about itself."""

MAX_PROTOCOLS: Final = 256
"""Protocols, likewise."""

MAX_AGENT: Final = 256
"""Characters of the agent and of the protocol version."""

MAX_RECORD: Final = 8 * KIB
"""Bytes of a signed peer record."""

PING_BYTES: Final = 32
"""Random bytes of a ping, as its specification says."""

MAX_SERVICE_STREAMS: Final = 8
"""Open streams of identify, identify/push and ping that the other side may have at a time, together."""

# --- time

OVERHEAD_RATE: Final = Rate(tokens=500, period_ns=seconds(1), burst=2_000)
"""What the other side may make us do beside carrying its data: opened streams, negotiations, pings, window updates. An
honest peer sends a few a second, and a window update for each 128 KiB that it gets."""

KEEP_ALIVE_NS: Final = seconds(30)
"""A connection that said nothing for so long is asked for a sign of life (yamux's default)."""

KEEP_ALIVE_TIMEOUT_NS: Final = seconds(30)
"""Without an answer for this long, it is dead."""

# --- gossipsub

MAX_RPC: Final = KIB * KIB
"""Bytes that a peer may send at once (go-libp2p-pubsub's number)."""

MAX_SENT_RPC: Final = 64 * KIB
"""Bytes of what we send at once, unless a message is longer: rust-libp2p takes no more by default."""

MAX_CONTROL_FIELDS: Final = 10_000
"""Parts of an RPC: two full IHAVE messages."""

MAX_TOPIC: Final = 256
"""Characters of a topic that a peer listens to and we do not. Longer ones are not remembered."""

MAX_MESSAGE_ID: Final = 128
"""Bytes of a message id: a hash, or an author and a number."""

MAX_TOPICS_OF_PEER: Final = 64
"""Topics of a peer that are remembered, beside those that we joined."""

MAX_SEEN: Final = 100_000
"""Message ids remembered in each half of the time for which they are: 10 MB at most."""

MAX_CACHED_BYTES: Final = 32 * KIB * KIB
"""Messages kept for peers that ask for them."""

MAX_PENDING: Final = 4096
"""Messages that wait to be judged by the application; further ones are dropped, and may come again."""

MAX_PENDING_BYTES: Final = 16 * KIB * KIB

MAX_IHAVE_IDS: Final = 5000
"""Message ids in the announcements of one peer between two heartbeats, and asked from it (go's numbers)."""

MAX_IHAVE_MESSAGES: Final = 10
"""RPCs of one peer between two heartbeats whose announcements are heard (go-libp2p's number)."""

MAX_IWANT_REPEATS: Final = 3
"""A peer gets the same message as often on request."""

MAX_DONT_WANT: Final = 1000
"""Message ids at a time that a peer may tell us not to send."""

MAX_UNSENT_TO_PEER: Final = 2 * KIB * KIB
"""Bytes that wait for one peer. Further messages are not sent to it: it can ask for them when it reads again."""

MAX_REPEATED_BYTES: Final = 256 * KIB
"""Latest messages that a peer gets again on a new connection: some blocks, in case the older one is dead."""

MAX_EXCHANGED_PEERS: Final = 16
"""Peers that one prune names."""

MAX_SCORED: Final = 2048
"""Peers whose scores are remembered, those that left included."""

# --- Kademlia

MAX_DHT_MESSAGE: Final = 64 * KIB
"""Bytes of a question, and of what we answer: 40 contacts with many addresses."""

DHT_ANSWER_READ: Final = 64 * KIB
"""So much is read of an answer: go-libp2p sends up to 4 MiB, of which we need the first contacts alone."""

MAX_DHT_KEY: Final = 80
"""Bytes of a key (go-libp2p's number): a multihash."""

MAX_CONTACTS: Final = 100
"""Contacts that are read of one answer; honest ones have 20, or as many as somebody provides."""

MAX_ADDRESSES_OF_CONTACT: Final = 16
"""Addresses that are kept and passed on of each."""

MAX_PROVIDED_KEYS: Final = 1024
"""Keys for which providers are remembered."""

MAX_PROVIDERS: Final = 100
"""Providers of one key."""

MAX_SEARCHES: Final = 32
"""Searches of ours at a time."""

DHT_RATE: Final = Rate(tokens=20, period_ns=seconds(1), burst=200)
"""Questions of one peer: a search of its own asks each peer once."""

# --- circuit relay

MAX_RELAY_MESSAGE: Final = 4 * KIB
"""Bytes of a message of the relay protocols, of AutoNAT and of DCUtR (the specification's number)."""

MAX_RESERVATIONS: Final = 128
"""Peers that can be reached through this program at a time (go-libp2p's number)."""

MAX_RESERVATIONS_OF_NETWORK: Final = 8
"""Reservations of one network, so that nobody takes them all."""

RESERVATION_S: Final = 3600
"""How long a reservation is valid, unless it is renewed (go-libp2p's number)."""

CIRCUIT_S: Final = 120
"""How long a relayed connection may last: enough to make a direct one (go-libp2p's number)."""

CIRCUIT_BYTES: Final = 128 * KIB
"""What each side may send on it (go-libp2p's number)."""

MAX_CIRCUITS: Final = 64
"""Relayed connections at a time. All that they carry may wait here for slow readers: 16 MiB."""

MAX_CIRCUITS_OF_PEER: Final = 8
"""Those of one peer, at either end."""

RELAY_RATE: Final = Rate(tokens=1, period_ns=seconds(1), burst=20)
"""Requests of one peer to a relay."""

# --- direct connections

MAX_PUNCHED_ADDRESSES: Final = 4
"""Addresses that a peer behind a relay may have us dial at a time: it chooses them freely."""

MAX_DIALLED_BACK: Final = 4
"""Addresses of a peer that are tried when it asks whether it can be reached; all are on its own host."""

DIAL_BACK_RATE: Final = Rate(tokens=1, period_ns=seconds(20), burst=3)
"""How often one network may ask that."""

ALL_DIAL_BACKS_RATE: Final = Rate(tokens=1, period_ns=seconds(2), burst=30)
"""How often all together may (go-libp2p's number)."""

MAX_DIAL_DATA: Final = 100 * KIB
"""What a server of AutoNAT v2 may have us send before it dials: the specification's upper end."""

DIAL_DATA_PIECE: Final = 4 * KIB
"""Bytes of that in one message."""
