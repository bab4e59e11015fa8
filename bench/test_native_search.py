"""Mining in C and in Python. Each row searches Bitcoin's genesis header, and its last nonce is valid."""

from hashlib import sha256

import pytest
from pytest_benchmark.fixture import BenchmarkFixture

from pychain import native
from pychain.chain.target import target_from_bits
from pychain.native import reference

HEADER = bytes.fromhex(
    "01000000" + "00" * 32 + "3ba3edfd7a7b12b27ac72c3e67768f617fc81bc3888a51323a9fb8aa4b1e5e4a29ab5f49ffff001d00000000"
)
TARGET = target_from_bits(0x1D00FFFF)
VALID_NONCE = 2_083_236_893
NONCES = 2**11
"""Few enough that some rounds in Python are undisturbed, and enough that the call is a small part of a round in C."""
FIRST_NONCE = VALID_NONCE - NONCES + 1
ROLLED_NONCES = 2**8
"""Enough that preparing the versions is a small part of a round."""
KERNELS = [name for name in native.kernels() if name.startswith("sha256:")] if native.compiled else []

pytestmark = pytest.mark.benchmark(group=f"search of {NONCES:,} nonces")
# A row that names no kernel would time the one that was chosen at import, which varies on a busy machine.
for_each_kernel = pytest.mark.parametrize("kernel", KERNELS)


def search_with_hashlib(header: bytes, target: int, first: int, count: int) -> tuple[int | None, int]:
    """Search as a Python program usually would. Returns the valid nonce or None, and the number of hashes."""
    prefix = header[:-4]
    for nonce in range(first, first + count):
        digest = sha256(sha256(prefix + nonce.to_bytes(4, "little")).digest()).digest()
        if int.from_bytes(digest, "little") <= target:
            return nonce, nonce - first + 1
    return None, count


@for_each_kernel
def test_c_core(benchmark: BenchmarkFixture, kernel: str) -> None:
    native.use(kernel)
    assert benchmark(native.search, HEADER, TARGET, FIRST_NONCE, NONCES) == (VALID_NONCE, NONCES)


def test_python_fallback(benchmark: BenchmarkFixture) -> None:
    assert benchmark(reference.search, HEADER, TARGET, FIRST_NONCE, NONCES) == (VALID_NONCE, NONCES)


def test_python_hashlib_loop(benchmark: BenchmarkFixture) -> None:
    assert benchmark(search_with_hashlib, HEADER, TARGET, FIRST_NONCE, NONCES) == (VALID_NONCE, NONCES)


@pytest.mark.benchmark(group=f"search of {ROLLED_NONCES} nonces with {native.MAX_VERSIONS} versions")
@for_each_kernel
def test_version_rolling(benchmark: BenchmarkFixture, kernel: str) -> None:
    native.use(kernel)
    versions, first = range(native.MAX_VERSIONS, 0, -1), VALID_NONCE - ROLLED_NONCES + 1
    found = benchmark(native.search_rolling, HEADER, versions, TARGET, first, ROLLED_NONCES)
    assert found == ((VALID_NONCE, 1), ROLLED_NONCES * len(versions))


@pytest.mark.benchmark(group="search of one nonce: the cost of a call")
@for_each_kernel
def test_call(benchmark: BenchmarkFixture, kernel: str) -> None:
    native.use(kernel)
    assert benchmark(native.search, HEADER, TARGET, VALID_NONCE, 1) == (VALID_NONCE, 1)
