"""The benchmark suites: nonce search, hashing, signature checks and whole blocks.

Each suite measures the native kernels and the baselines that they are compared with.
"""

from array import array
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, nullcontext
from hashlib import sha256
from struct import pack
from types import ModuleType
from typing import NamedTuple

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey

from pychain import native
from pychain.cli.bench import python_sha256
from pychain.cli.bench.blocks import Sample, one_by_one, verify_as_batch
from pychain.cli.bench.turns import HEADER
from pychain.native import reference
from pychain.native.mining import using_kernel
from pychain.system.cpus import usable_cpus
from pychain.wallet.keys import PrivateKey

MESSAGE_BYTES = 200
"""The size of a transfer with a short memo."""
BATCH = 64
"""Messages or signatures in one call."""
BLOCK_TRANSFERS = 1_000
"""Signatures of a large block, in one call."""
REFERENCE_BLOCK_TRANSFERS = 8
"""Transfers in the block for the pure Python verifier, which is too slow for a large block."""
LEAVES = 10_000
"""Transactions of the largest blocks."""
HASHLIB, REFERENCE, PYTHON, LIBSODIUM, OPENSSL = "hashlib", "reference", "python", "libsodium", "openssl"
MINING = "mining"
"""The suite, and its benchmark with one header version."""
VERSION_ROLLING = f"mining, {native.MAX_VERSIONS} versions"
"""The benchmark that tries many header versions for each nonce, as the node's miner does."""
ALL_CORES = "mining, all cores"
"""The benchmark that rolls versions in one Python thread for each core. Only the C core releases the GIL."""
HASHING, LARGE_BATCH, ONE_HEADER = "hashing", f"hashing, {LEAVES:,} a call", "hashing, one header"
MERKLE = f"merkle root of {LEAVES:,}"
SIGNATURES = "signatures"
SMALL_SIGNATURE_BATCH, LARGE_SIGNATURE_BATCH = f"signatures, {BATCH} a call", f"signatures, {BLOCK_TRANSFERS:,} a call"
BAD_SIGNATURE = f"signatures, one of {BLOCK_TRANSFERS:,} bad"
CHAIN = f"chain, a block of {BLOCK_TRANSFERS:,} transfers"

type Work = Callable[[int], object]
type Search = Callable[[native.StopFlag], int]
"""Searches until the flag is set, and returns the number of hashes."""


class Case(NamedTuple):
    """One implementation in one benchmark. `work(n)` processes n * `units` units, and `work(0)` only sets up."""

    benchmark: str
    name: str
    unit: str
    work: Work
    units: int = 1
    kernel: bool = False
    """Whether `name` is a native kernel, which must be selected while the case is measured."""
    searches: bool = False
    """Whether the kernel searches for nonces. Such a case also reports its CPU cycles per hash."""
    threads: int = 1
    search: Search | None = None
    """What each thread runs in place of `work`, if there are several."""
    slice_nonces: int | None = None
    """The nonces that `work(1)` searches, if that is a slice of a user's miner."""
    context: Callable[[], AbstractContextManager[None]] = nullcontext
    """Prepares the turns of a user's miner."""

    def activate(self) -> AbstractContextManager[None]:
        """Returns the context in which the case is measured. It forces the case's kernel, if it has one."""
        return using_kernel(self.name) if self.kernel else self.context()


class Suite(NamedTuple):
    """A group of benchmarks that are compared with the same baselines.

    A benchmark without its own baseline rows uses those of the suite's first benchmark, if the units match.
    """

    cases: Callable[[], Iterator[Case]]
    library: str
    """The name of the baseline from a common library."""
    python: str
    """The name of the pure Python baseline."""


def _mining() -> Iterator[Case]:
    """Yields the mining cases: double SHA-256 of an 80-byte header for successive nonces."""

    def loop(double: Callable[[bytes], bytes]) -> Work:
        def work(count: int) -> None:
            head, target = HEADER[:76], 0
            for nonce in range(count):
                if int.from_bytes(double(head + pack("<I", nonce)), "little") <= target:
                    raise AssertionError(nonce)  # a hash of zero

        return work

    def search_workload(search: Callable[[bytes, int, int, int], object]) -> Work:
        # The arguments are header, target, first nonce and count. No hash meets a target of 0, so all are tried.
        return lambda count: search(HEADER, 0, 0, count)

    def rolling_workload(backend: ModuleType) -> Work:
        return lambda count: backend.search_rolling(HEADER, range(native.MAX_VERSIONS), 0, 0, count)

    def endless_search(backend: ModuleType) -> Search:
        return lambda stop: backend.search_rolling(HEADER, range(native.MAX_VERSIONS), 0, 0, 2**32, stop)[1]

    yield Case(MINING, HASHLIB, "hashes/s", loop(_hashlib_double))
    yield Case(MINING, REFERENCE, "hashes/s", search_workload(reference.search))
    yield Case(MINING, PYTHON, "hashes/s", loop(_python_double))
    for case in _kernel_cases("sha256:", MINING, "hashes/s", search_workload(native.search)):
        yield case._replace(searches=True)
    rolling = [
        Case(VERSION_ROLLING, REFERENCE, "hashes/s", rolling_workload(reference), native.MAX_VERSIONS),
        *_kernel_cases("sha256:", VERSION_ROLLING, "hashes/s", rolling_workload(native), native.MAX_VERSIONS),
    ]
    for case in rolling:
        yield case._replace(searches=case.kernel)
    if (cores := usable_cpus()) > 1:
        # These are the fallback and one kernel. `run_suites` replaces that kernel with the miner's, once it is known.
        for case, backend in zip(rolling, (reference, native), strict=False):
            yield case._replace(benchmark=ALL_CORES, threads=cores, search=endless_search(backend))


def _hashing() -> Iterator[Case]:
    """Yields the hashing cases: double SHA-256 of 200-byte messages in batches, of one header, and merkle roots."""

    def loop(double: Callable[[bytes], bytes], message: bytes = bytes(MESSAGE_BYTES)) -> Work:
        def work(count: int) -> None:
            for _ in range(count):
                double(message)

        return work

    def batch_workload(backend: ModuleType, size: int) -> Work:
        buffer, offsets = bytes(size * MESSAGE_BYTES), array("I", range(0, size * MESSAGE_BYTES + 1, MESSAGE_BYTES))
        return _repeated(backend.sha256d_many, buffer, offsets)

    leaves = b"".join(i.to_bytes(32, "little") for i in range(LEAVES))
    yield Case(HASHING, HASHLIB, "hashes/s", loop(_hashlib_double))
    yield Case(HASHING, REFERENCE, "hashes/s", batch_workload(reference, BATCH), BATCH)
    yield Case(HASHING, PYTHON, "hashes/s", loop(_python_double))
    yield from _kernel_cases("sha256:", HASHING, "hashes/s", batch_workload(native, BATCH), BATCH)
    yield from _kernel_cases("sha256:", LARGE_BATCH, "hashes/s", batch_workload(native, LEAVES), LEAVES)
    yield Case(ONE_HEADER, HASHLIB, "hashes/s", loop(_hashlib_double, HEADER))
    yield Case(ONE_HEADER, REFERENCE, "hashes/s", loop(reference.header_hash, HEADER))
    yield Case(ONE_HEADER, PYTHON, "hashes/s", loop(_python_double, HEADER))
    yield from _kernel_cases("sha256:", ONE_HEADER, "hashes/s", loop(native.header_hash, HEADER))
    yield Case(MERKLE, HASHLIB, "leaves/s", _repeated(reference.merkle_root, leaves), LEAVES)
    yield from _kernel_cases("sha256:", MERKLE, "leaves/s", _repeated(native.merkle_root, leaves), LEAVES)


def _signatures() -> Iterator[Case]:
    """Yields the Ed25519 cases: single signatures, batches, and a batch with one bad signature.

    Each message has 200 bytes and its own key. The baselines cannot batch, so they check one signature at a time.
    """
    keys = [PrivateKey(sha256(i.to_bytes(4, "little")).digest()) for i in range(BLOCK_TRANSFERS)]
    messages = [i.to_bytes(4, "little") * (MESSAGE_BYTES // 4) for i in range(BLOCK_TRANSFERS)]
    signed = [key.sign(message) for key, message in zip(keys, messages, strict=True)]
    public = [key.public_key for key in keys]
    # The last signature is replaced by that of another message, so exactly one is invalid.
    damaged = [*signed[:-1], signed[0]]

    def one_by_one(verify: Callable[[bytes, bytes, bytes], bool]) -> Work:
        def work(count: int) -> None:
            for i in range(count):
                at = i % BATCH
                if not verify(public[at], messages[at], signed[at]):
                    raise AssertionError("a good signature was refused")

        return work

    def batch_workload(size: int, signatures: list[bytes]) -> Work:
        def work(calls: int) -> None:
            for _ in range(calls):
                valid = native.verify_batch(public[:size], messages[:size], signatures[:size], threads=1)
                # Exactly one signature must fail in the damaged batch, and none in the others.
                if valid.count(False) != (signatures is damaged):
                    raise AssertionError("a batch of signatures was misjudged")

        return work

    yield Case(SIGNATURES, LIBSODIUM, "checks/s", one_by_one(native.verify_strict))
    yield Case(SIGNATURES, OPENSSL, "checks/s", one_by_one(_verify_with_openssl))
    yield Case(SIGNATURES, REFERENCE, "checks/s", one_by_one(reference.verify))
    for benchmark, work, units in (
        (SIGNATURES, one_by_one(native.verify), 1),
        (SMALL_SIGNATURE_BATCH, batch_workload(BATCH, signed), BATCH),
        (LARGE_SIGNATURE_BATCH, batch_workload(BLOCK_TRANSFERS, signed), BLOCK_TRANSFERS),
        (BAD_SIGNATURE, batch_workload(BLOCK_TRANSFERS, damaged), BLOCK_TRANSFERS),
    ):
        yield from _kernel_cases("ed25519:", benchmark, "checks/s", work, units)


def _chain() -> Iterator[Case]:
    """Yields the cases that decode, validate and connect a block. The pure Python verifier gets a smaller block."""
    large, small = Sample(BLOCK_TRANSFERS), Sample(REFERENCE_BLOCK_TRANSFERS)
    unit = "transfers/s"
    for implementation, verify, sample in (
        (LIBSODIUM, native.verify_strict, large),
        (OPENSSL, _verify_with_openssl, large),
        (REFERENCE, reference.verify, small),
    ):
        yield Case(CHAIN, implementation, unit, sample.connect_workload(one_by_one(verify)), sample.transfers)
    yield from _kernel_cases("ed25519:", CHAIN, unit, large.connect_workload(verify_as_batch), BLOCK_TRANSFERS)


SUITES = {
    MINING: Suite(_mining, HASHLIB, PYTHON),
    HASHING: Suite(_hashing, HASHLIB, PYTHON),
    SIGNATURES: Suite(_signatures, LIBSODIUM, REFERENCE),
    "chain": Suite(_chain, LIBSODIUM, REFERENCE),
}


def _repeated(function: Callable[..., object], *arguments: object) -> Work:
    def work(calls: int) -> None:
        for _ in range(calls):
            function(*arguments)

    return work


def _hashlib_double(message: bytes) -> bytes:
    return sha256(sha256(message).digest()).digest()


def _python_double(message: bytes) -> bytes:
    return python_sha256.sha256(python_sha256.sha256(message))


def _verify_with_openssl(public_key: bytes, message: bytes, signature: bytes) -> bool:
    Ed25519PublicKey.from_public_bytes(public_key).verify(signature, message)  # raises if it is bad
    return True


def _kernel_cases(prefix: str, benchmark: str, unit: str, work: Work, units: int = 1) -> Iterator[Case]:
    """Yields a case for each available native kernel whose name starts with `prefix`.

    Yields nothing without the C core.
    """
    for name in native.kernels() if native.compiled else []:
        if name.startswith(prefix):
            yield Case(benchmark, name, unit, work, units, kernel=True)
