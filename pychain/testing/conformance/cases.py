"""The list of all cases in the conformance suite."""

from __future__ import annotations

from pychain.testing.conformance import (
    cases_forks,
    cases_ledger,
    cases_operator,
    cases_semantic,
    cases_shared,
    cases_signatures,
    cases_structure,
    cases_time,
    cases_upgrades,
)

CASES = [
    *cases_structure.CASES,
    *cases_semantic.CASES,
    *cases_signatures.CASES,
    *cases_time.CASES,
    *cases_ledger.CASES,
    *cases_forks.CASES,
    *cases_operator.CASES,
    *cases_upgrades.CASES,
    *cases_shared.CASES,
]
