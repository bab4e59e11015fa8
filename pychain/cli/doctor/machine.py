"""Checks of the installation and the machine: the C core, environment variables, the clock and file descriptors."""

from __future__ import annotations

import resource
import time
from collections.abc import Iterator

from pychain import native
from pychain.base.codec import U32_MAX
from pychain.base.errors import MISSING_CORE_REMEDY
from pychain.chain.spec import ChainSpec
from pychain.cli.doctor.finding import Finding, failed_finding, ok_finding
from pychain.daemon.settings import unknown_variables
from pychain.system.core_check import find_core_fault

FEW_DESCRIPTORS = 1_024
"""Below this limit, a node refuses peers and clients although it has free slots."""


def check_machine(spec: ChainSpec) -> Iterator[Finding]:
    """Run the checks that apply to every node on this machine."""
    if fault := find_core_fault():
        yield failed_finding("core", fault.message, fault.advice)
    elif native.compiled:
        yield ok_finding("core", f"built; it uses {native.kernel}")
    else:
        yield failed_finding("core", str(native.fallback_reason), MISSING_CORE_REMEDY)
    for name in unknown_variables():
        yield failed_finding(
            "environment", f"{name} is not a setting", "correct or unset it; `pychain node --help` lists settings"
        )
    yield _check_clock(spec)
    yield _check_descriptor_limit()


def _check_clock(spec: ChainSpec) -> Finding:
    """Check that the clock is not before the chain's genesis, and fits the 32-bit time of a block header."""
    now = int(time.time())
    shown = time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(now))
    if spec.genesis_time <= now <= U32_MAX:
        return ok_finding("clock", shown)
    return failed_finding("clock", f"the time {shown} is not valid for this chain", "set the clock, or enable NTP")


def _check_descriptor_limit() -> Finding:
    """Check that the hard limit on open files is high enough for a node's peers and clients."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard == resource.RLIM_INFINITY or hard >= FEW_DESCRIPTORS:
        return ok_finding("descriptors", "no limit" if hard == resource.RLIM_INFINITY else f"up to {hard:,}")
    return failed_finding(
        "descriptors", f"only {hard:,} are allowed", f"raise the hard limit (ulimit -Hn) to {FEW_DESCRIPTORS:,}"
    )
