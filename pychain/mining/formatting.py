"""Formats mining metrics for the live views."""

from __future__ import annotations

from functools import cache

from pychain import native
from pychain.base.text import format_hash_rate, format_span
from pychain.native.mining import rolling_kernel
from pychain.system.sensors import cpu_temperature


@cache
def _measure_bound(kernel: str) -> native.SearchBound | None:
    """Returns the estimated limit of a kernel. It is cached, because measuring it takes milliseconds."""
    return native.search_bound(kernel)


def rate_text(hash_rate: float, threads: int) -> str:
    """Format a hash rate, with its share of this CPU's estimated limit and the CPU's temperature if they are known.

    For example: "43.10 MH/s on 1 thread, 94% of est. limit, at 61 °C".
    """
    text = f"{format_hash_rate(hash_rate)} on {threads} {'thread' if threads == 1 else 'threads'}"
    if hash_rate and (limit := _measure_bound(rolling_kernel())) is not None:
        text += f", {limit.share(hash_rate / threads, versions=True):.0%} of est. limit"
    temperature = cpu_temperature()
    return text if temperature is None else f"{text}, at {temperature:.0f} °C"


def wait_text(block_hashes: float, hash_rate: float) -> str:
    """Format the expected time between blocks, such as "one in 5 min on average", or return "" if it is unknown.

    block_hashes: the expected number of hashes for one block.
    """
    return f"one in {format_span(round(block_hashes / hash_rate))} on average" if hash_rate and block_hashes else ""
