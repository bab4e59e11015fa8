"""Passwords open wallets in milliseconds in tests: a key derived at the usual cost takes a second of CPU time."""

from __future__ import annotations

import sys

from nacl.pwhash import argon2id


def lower_costs() -> None:
    """Before the package reads what libsodium recommends."""
    assert "pychain.wallet.keystore" not in sys.modules, "the package has read the costs already"
    argon2id.MEMLIMIT_INTERACTIVE = argon2id.MEMLIMIT_MIN
    argon2id.MEMLIMIT_MODERATE = 2 * argon2id.MEMLIMIT_MIN
