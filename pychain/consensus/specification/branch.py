"""Contextual checks against a block's ancestors: difficulty bits, timestamps and timelocks."""

from __future__ import annotations

from pychain.consensus.specification.blocks import Block
from pychain.consensus.specification.headers import Header
from pychain.consensus.specification.network import Network
from pychain.consensus.specification.retarget import Branch, least_time, next_bits
from pychain.consensus.specification.rules import require
from pychain.consensus.specification.transactions import SharedTransfer

MEDIAN_SPAN = 11


def median_time(branch: Branch) -> int:
    """The median time of the last 11 headers, or of all if there are fewer."""
    times = sorted(header.time for header in branch[-MEDIAN_SPAN:])
    return times[len(times) // 2]


def check_header_on(network: Network, branch: Branch, header: Header) -> None:
    """Check that the header may follow the branch, regardless of the present time."""
    require(header.bits == next_bits(network, branch), "bad-diffbits")
    check_time_on(network, branch, header)


def check_time_on(network: Network, branch: Branch, header: Header) -> None:
    """Check the header's timestamp against the median time past, the retarget rule and the network's start time."""
    require(header.time > median_time(branch), "time-too-old")
    require(header.time >= least_time(network, branch), "time-too-old")
    if len(branch) == 1:
        require(header.time >= network.start_time, "time-before-start")


def check_locks(branch: Branch, block: Block) -> None:
    """Check that the timelock of every shared-account transfer has expired for a block on top of `branch`."""
    for transfer in block.transfers:
        if isinstance(transfer, SharedTransfer):
            # `lock` selects what `until` is compared with: nothing (0), the block's height (1) or the median time (2).
            now = (0, len(branch), median_time(branch))[transfer.way.lock]
            require(transfer.way.lock == 0 or transfer.way.until <= now, "bad-txns-nonfinal")


def check_not_too_new(network: Network, header: Header, clock: int) -> None:
    """Check the header's time against the clock. A failure is temporary: try again later."""
    require(header.time <= clock + network.max_future_s, "time-too-new")
