"""Keeps the commands of version 0.2 working with this version's API."""

from __future__ import annotations

from typing import Any

OPERATOR_0_2 = b"1"
"""The value that the commands of version 0.2 send in the header `x-pychain-operator`."""


def add_include_pending(method: str, params: Any) -> None:
    """Add `include_pending` to the parameters of a `getaccounthistory` call from the commands of version 0.2.

    Their `wallet history` expects pending payments without asking, and users who miss a payment might pay twice.
    """
    if method == "getaccounthistory" and isinstance(params, list) and len(params) == 3:
        params.append(True)
