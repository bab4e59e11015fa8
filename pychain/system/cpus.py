"""The number of CPUs that this process can use."""

from __future__ import annotations

import os
from contextlib import suppress
from math import ceil
from pathlib import Path

CGROUP = Path("/sys/fs/cgroup")
"""In a container, this is the container's own control group."""


def usable_cpus(cgroup: Path = CGROUP) -> int:
    """Returns the number of CPUs that this process may use, respecting a container's quota (`docker run --cpus`)."""
    allowed = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
    return min(allowed, _read_quota(cgroup) or allowed)


def _read_quota(cgroup: Path) -> int | None:
    """Returns the cgroup's quota in CPUs, rounded up, or None if it has none (written as `max` or -1)."""
    for names in (["cpu.max"], ["cpu/cpu.cfs_quota_us", "cpu/cpu.cfs_period_us"]):  # cgroup v2, then v1
        with suppress(OSError, ValueError):
            quota, period = (int(word) for name in names for word in (cgroup / name).read_text("ascii").split())
            return ceil(quota / period) if quota > 0 else None
    return None
