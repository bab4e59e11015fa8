"""Compare each SHA-256 kernel with the limit that its operation count sets.

Run: python bench/kernels.py [--json]

The rates are those of `pychain bench mining`. The C core measures the limit of this CPU, as docs/internals/sha256.md
explains. That limit is an estimate, so a kernel's share of it is too. If a kernel is faster than the estimate, the
estimate is wrong, and no share is given.
"""

import argparse
import json
import os
from typing import Any

from pychain import native
from pychain.cli.bench.suites import MINING, SUITES
from pychain.cli.bench.timing import measure_in_turns
from pychain.system.core_check import find_core_fault

SECONDS = 0.5
ESTIMATES = 7
VERSIONS = (1, native.MAX_VERSIONS)


def measure_limits(name: str) -> list[native.SearchBound]:
    """Returns several estimates of a kernel's limit, or none if the C core cannot estimate it."""
    return [limit for _ in range(ESTIMATES) if (limit := native.search_bound(name))]


def share_of_limit(limits: list[native.SearchBound], hashes_per_s: float, *, versions: bool) -> float | None:
    """Returns a rate as a share of the least disturbed limit, or None if no limit is at least that rate."""
    share = min((limit.share(hashes_per_s, versions=versions) for limit in limits), default=None)
    return share if share is not None and share <= 1 else None


def measure_kernels() -> list[dict[str, Any]]:
    """Returns a row for each kernel, with its rate and its share of the limit for each number of versions."""
    cases = [case for case in SUITES[MINING].cases() if case.searches and case.threads == 1]
    rows: dict[str, dict[str, Any]] = {case.name: {"name": case.name} for case in cases}
    # A limit can be disturbed too, so it is measured before and after the kernels.
    limits = {name: measure_limits(name) for name in rows}
    rates = measure_in_turns(cases, SECONDS, lambda _: None)
    limits = {name: before + measure_limits(name) for name, before in limits.items()}
    for case, rate in zip(cases, rates, strict=True):
        versions = case.units
        rows[case.name][f"mhs_{versions}"] = rate.median / 1e6
        rows[case.name][f"of_bound_{versions}"] = share_of_limit(limits[case.name], rate.median, versions=versions > 1)
    return list(rows.values())


def print_table(result: dict[str, Any]) -> None:
    print(f"{result['cpu']}, {result['compiler']}, load {result['load']:.2f}\n")
    print(f"{'kernel':<22}{'MH/s':>10}{'bound':>7}{f'{native.MAX_VERSIONS} ver.':>10}{'bound':>7}")
    for row in result["rows"]:
        shares = {n: f"{row[f'of_bound_{n}']:.0%}" if row[f"of_bound_{n}"] else "" for n in VERSIONS}
        print(f"{row['name']:<22}" + "".join(f"{row[f'mhs_{n}']:>10.2f}{shares[n]:>7}" for n in VERSIONS))
    print("\n`bound` is the share of an estimated limit. It is empty if the estimate is missing or too low.")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--json", action="store_true", help="print everything as one JSON object")
    as_json = parser.parse_args().json
    if problem := find_core_fault() or native.fallback_reason:
        raise SystemExit(str(problem))
    cpu = native.cpu()
    result = {"cpu": cpu.name, "features": cpu.features, "compiler": cpu.compiler, "load": os.getloadavg()[0]}
    result["rows"] = measure_kernels()
    if as_json:
        print(json.dumps(result))
    else:
        print_table(result)


if __name__ == "__main__":
    main()
