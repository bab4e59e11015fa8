"""The bounds of the Stratum server, with their reasons. Spans end in `_S` (seconds) or `_NS`."""

from __future__ import annotations

from typing import Final

from pychain.base.rate import Rate
from pychain.base.time import NS

# --- lines

MAX_LINE_BYTES: Final = 4096
"""The longest honest message, an `authorize` with long names, is a tenth of this."""
RECEIVE_BYTES: Final = 16 * 1024
"""The one receive buffer, which also bounds a single read."""
LOOP_TIME: Final = Rate(tokens=NS // 5, period_ns=NS, burst=NS // 5)
"""Nanoseconds of the event loop that all miners together may use: a fifth, some 2,000 shares a second. Beyond it they
are served in turn, host by host: nothing is lost, the senders wait. A full server needs a fifth of that."""
TURN_NS: Final = 4_000_000
"""Time for miners between two turns of the loop, so that everybody else's wait stays short."""
MAX_UNSENT_BYTES: Final = 128 * 1024
"""Unread answers and jobs (under 2 KB each) at which a connection is dropped: a working miner reads."""
MAX_FAULTS: Final = 10
"""Lines that are not messages: the other end does not speak Stratum."""
MAX_BAD_SHARES: Final = 100
"""Consecutive shares that could never count (malformed, too easy, repeated): a broken miner, or not a miner."""

# --- connections

MAX_CONNECTIONS: Final = 4096
"""About 10 KB each; a full round of new jobs takes a few tens of milliseconds, in slices."""
LOGIN_TIMEOUT_NS: Final = 120 * NS
"""Time to subscribe and authorize, enough to type the messages by hand."""
KEEPALIVE_S: Final = 60
"""Idle time before TCP keep-alive probes; a miner may be silent for hours."""
MAX_USERS_A_CONNECTION: Final = 256
"""Workers per connection: controllers and proxies log a whole farm in on one."""
MAX_WORKERS: Final = 8192
"""Workers kept with their shares, some 1 KB each; beyond it, those disconnected longest are dropped. When all of them
are connected, a connection gets its first worker only."""
MAX_NAME_CHARACTERS: Final = 128
"""Characters of a user name: 63 for the address, the rest for the worker's name."""
MAX_AGENT_CHARACTERS: Final = 64
"""Characters kept of a miner's user agent."""

# --- jobs

REFRESH_S: Final = 30.0
"""The longest time without a new job: it includes new transfers, and minerd stops after 120 s without one."""
POLL_S: Final = 1.0
"""While there is no work: how often to retry a node that is syncing, or whose chain is ahead of its clock."""
NEXT_JOB_S: Final = 1.0
"""How long the answer to a block waits for the next job, which takes a few milliseconds."""
SWEEP_S: Final = 2.0
"""How often connections are checked for timeouts and idle retargets."""
SLICE_CONNECTIONS: Final = 64
"""Connections served per turn of the loop in a round over all: a millisecond or two."""
MANY_TRANSFERS: Final = 1000
"""From this size on, a template's merkle branch is computed on a thread (25,000 transfers take some 10 ms)."""
MAX_SENT_JOBS: Final = 16
"""Jobs of one connection for which shares are still accepted while the tip is the same: eight minutes of them. Jobs on
earlier tips are kept too, so that a repeated share is rejected as a duplicate."""

MAX_SUBMITTED: Final = 16
"""Parents on which this server's miners found a block, kept so that only the first one is submitted."""

EXTRANONCE1_BYTES: Final = 4
EXTRANONCE2_BYTES: Final = 4
"""Supported by every miner; 2^64 headers for each connection and job."""
PROXY_EXTRANONCE2_BYTES: Final = 8
"""For proxies, which give up to four bytes to their own miners and must have four left."""
PROXY_AGENTS: Final = ("proxy", "ckpool", "nicehash", "miningrigrentals", "datum")
"""Found in the user agents of proxies, in any case."""

# --- difficulty

START_DIFFICULTY: Final = 2.0**-10
"""Four million hashes: seconds in Python, and the retarget adapts to faster miners as quickly."""
SHARE_PERIOD_S: Final = 10
"""One share in ten seconds: an estimate of the hash rate within 20% after four minutes, and little traffic."""
RETARGET_WINDOW_S: Final = 120
"""The longest time between retargets; twelve shares are expected in it."""
RETARGET_SHARES: Final = 24
"""Shares that trigger an early retarget: twice as many as expected, so the difficulty is too low."""
SURE_SHARES: Final = 12
"""Shares of which the worst tells what the miner searches: all are twice as good as asked by chance once in 4,096."""
MAX_RETARGET_FACTOR: Final = 16.0
"""The largest step. A few shares in one read say little about time; a few steps suffice for any miner."""
IDLE_DIFFICULTY: Final = 2.0**-20
"""The lowest automatic difficulty: 4,096 hashes, half a second in pure Python."""

BUSY_FACTOR: Final = 128
"""On a network whose blocks are easier than a miner's shares, shares get easier too, by at most this factor: a miner
sends about a dozen a second, not every hash."""

RATE_SPAN_S: Final = 300
"""The hash rate estimate weights shares by age over this span: thirty shares, a standard error of 18%."""
