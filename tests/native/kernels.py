"""The kernels of this machine, by kind and sorted by name.

`native.kernels()` lists the fastest first, and each process measures that for itself. The lists here are sorted,
because the parallel processes of a test run must agree on the order of the tests.
"""

from __future__ import annotations

from pathlib import Path

from pychain import native

SHA256_KERNELS = sorted(name for name in native.kernels() if name.startswith("sha256:"))
ED25519_KERNELS = sorted(name for name in native.kernels() if name.startswith("ed25519:"))
KERNELS = SHA256_KERNELS + ED25519_KERNELS

_FEATURES = native.cpu().features
EMULATES_IFMA = "avx512f" in _FEATURES and "avx512ifma" not in _FEATURES
BUILDABLE_ED25519_KERNELS = [*ED25519_KERNELS, "ed25519:ifma"] if EMULATES_IFMA else ED25519_KERNELS
"""The kernels that can run here if a test builds them itself, with `EMULATION_FLAGS`."""
EMULATION_FLAGS = ("-include", str(Path(__file__).resolve().with_name("emulated_ifma.h"))) if EMULATES_IFMA else ()
