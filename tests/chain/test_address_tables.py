"""The cache of the tables that encode many addresses."""

from __future__ import annotations

import pytest

from pychain.chain.address_tables import Addresses


def test_remembered_addresses_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("pychain.chain.address_tables._MAX_REMEMBERED", 3)
    addresses = Addresses("pyc")
    encoded = []
    for number in range(10):
        encoded.append(addresses.encode(number.to_bytes(32)))
        assert len(addresses._valid) <= 3
    assert all(map(addresses.is_valid, encoded))
