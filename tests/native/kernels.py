"""The kernels of this machine, by kind and sorted by name.

`native.kernels()` lists the fastest first, and each process measures that for itself. The lists here are sorted,
because the parallel processes of a test run must agree on the order of the tests.
"""

from __future__ import annotations

from pychain import native

SHA256_KERNELS = sorted(name for name in native.kernels() if name.startswith("sha256:"))
ED25519_KERNELS = sorted(name for name in native.kernels() if name.startswith("ed25519:"))
KERNELS = SHA256_KERNELS + ED25519_KERNELS
