"""Checks, times and compares the user's own search functions, for `--miner`."""

import reprlib
import sys
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from hashlib import sha256
from numbers import Integral
from types import ModuleType
from typing import NamedTuple

from pychain.base.errors import ConfigError
from pychain.base.signals import raise_if_signalled
from pychain.base.time import NS
from pychain.cli.bench.miner_files import MinerFiles
from pychain.cli.bench.suites import MINING, Case
from pychain.cli.bench.timing import visit_cores
from pychain.cli.bench.turns import HEADER, SLICES, take_turn
from pychain.cli.bench.verdicts import SHORTEST_SLICE_NS, Judgement, Side, find_count, judge, measure_pairs
from pychain.cli.output import progress
from pychain.native import reference
from pychain.native.mining import forced_kernel, using_kernel
from pychain.system.plugins.files import to_config_error

CALLS_PER_SLICE = 100
"""A slice lasts at least as long as this many calls, so that the cost of a call is at most 1% of it."""
COSTLY_CALL_NS, COSTLY_CALLS_PER_SLICE = 200_000, 20
"""With arrays or processes, a call costs milliseconds. A slice of 100 such calls would leave too few turns."""
LONG_SLICE_NS = 4_000_000
"""A busy machine interrupts each slice that is so long, so repeating it in a turn would only leave fewer pairs."""
MOST_LANES = 64
"""The check puts a valid nonce at each position up to this one, so that it finds a fault in a single lane."""

_ANY_HASH = 2**256 - 1
_CHUNK_SIZES = sorted([*(2**power for power in range(7, 31)), *(10**power for power in range(2, 10))])
"""The usual sizes of the parts into which a miner splits a long range."""

_GENESIS = bytes.fromhex(
    "01000000" + "00" * 32 + "3ba3edfd7a7b12b27ac72c3e67768f617fc81bc3888a51323a9fb8aa4b1e5e4a29ab5f49ffff001d00000000"
)
_GENESIS_NONCE = 2_083_236_893
_GENESIS_HASH = 0x000000000019D6689C085AE165831E934FF763AE46A2A6C172B3F1B60A8CE26F
"""Bitcoin's genesis block. No earlier nonce has a hash as low, so the result of a long search is known."""


class Call(NamedTuple):
    """The arguments of a search."""

    header: bytes
    target: int
    start: int
    nonces: int

    def format(self, name: str) -> str:
        return f'{name}(bytes.fromhex("{self.header.hex()}"), {self.target:#x}, {self.start}, {self.nonces})'


class Miner:
    """A user's search function that has passed its checks. Each use raises ConfigError if it fails or is wrong.

    name: `FILE.py:NAME`, as the user has typed it.
    shortest_ns: the duration of a slice that hides the cost of a call.
    """

    def __init__(self, name: str, files: MinerFiles) -> None:
        self.name = name
        path, _, self._function_name = name.rpartition(":")
        if not (path.endswith(".py") and self._function_name):
            raise ConfigError(f"--miner {name}: name a file and its function, as in miner.py:search")
        self._module, folder, kernel = files.import_file(path)
        self._search = _find_function(self._module, path, self._function_name)
        # The file or the function may force a kernel. That must apply only to the miner's own turns.
        with using_kernel(kernel):
            for call in _list_checks():
                self._check(call, reference.search(*call))
            self._kernel = forced_kernel()
            self._neighbours = files.list_modules(folder)
            self.shortest_ns = self._find_shortest_slice()
            self._count = self.find_count(self.shortest_ns)
            for call, expected in _list_long_checks(self._count):
                self._check(call, expected)

    def as_case(self) -> Case:
        """Returns the miner's case for the mining suite."""

        def work(slices: int) -> None:
            if slices:  # the function need not accept an empty range
                self._run_slice(slices * self._count)

        return Case(MINING, self.name, "hashes/s", work, self._count, forces=self._kernel)

    def find_count(self, shortest_ns: int) -> int:
        """Returns the nonces for a slice of at least `shortest_ns`."""
        return find_count(partial(self.take_turn, slices=_count_slices(shortest_ns)), shortest_ns)

    def take_turn(self, count: int, slices: int) -> int:
        """Search `count` nonces in each of `slices` calls, and return the nanoseconds of the fastest."""
        if count > _GENESIS_NONCE:
            raise ConfigError(f"{self.name} takes no longer for {count:,} nonces than for a few, so it skips nonces")
        with using_kernel(self._kernel):
            return take_turn(partial(self._run_slice, count), slices)

    def _run_slice(self, count: int) -> None:
        sys.modules.update(self._neighbours)  # for an `import` inside the function
        self._check(Call(HEADER, 0, 0, count), (None, count))  # no hash meets a target of 0

    def _find_shortest_slice(self) -> int:
        one_ns, two_ns = (self.take_turn(count, 3 * SLICES) for count in (1, 2))
        call_ns = one_ns - max(0, two_ns - one_ns)
        calls = CALLS_PER_SLICE if call_ns < COSTLY_CALL_NS else COSTLY_CALLS_PER_SLICE
        return max(SHORTEST_SLICE_NS, calls * call_ns)

    def _check(self, call: Call, expected: tuple[int | None, int]) -> None:
        """Call the function. Raises ConfigError, with the arguments, unless its result agrees with `expected`."""
        header = bytes(bytearray(call.header))  # a copy, because C code can write to `bytes`
        try:
            result = self._search(header, call.target, call.start, call.nonces)
        except BaseException as error:
            raise_if_signalled(error)
            cause = to_config_error(self._module, self.name.rpartition(":")[0], error, self._first_line())
            raise ConfigError(f"{self.name} fails: {cause}. The call was {call.format(self._function_name)}") from None
        if header[:-4] != call.header[:-4]:  # the header's own nonce is ignored
            raise ConfigError(f"{self.name} is wrong: it changes the header in {call.format(self._function_name)}")
        if not _is_right(result, expected, call.nonces):
            raise ConfigError(
                f"{self.name} is wrong: it returns {reprlib.repr(result)} instead of {expected} "
                f"for {call.format(self._function_name)}"
            )

    def _first_line(self) -> int:
        return getattr(getattr(self._search, "__code__", None), "co_firstlineno", 1)


def _count_slices(shortest_ns: int) -> int:
    return SLICES if shortest_ns < LONG_SLICE_NS else 1


def _find_function(module: ModuleType, path: str, name: str) -> Callable[[bytes, int, int, int], object]:
    function: Callable[[bytes, int, int, int], object] | None = getattr(module, name, None)
    if not callable(function):
        own = [each for each, value in vars(module).items() if getattr(value, "__module__", None) == module.__name__]
        others = f"; it defines {', '.join(own)}" if own else ""
        raise ConfigError(f"{path} has no function '{name}'{others}")
    return function


def _is_right(result: object, expected: tuple[int | None, int], nonces: int) -> bool:
    """Returns True if a result has the expected nonce. A miner with lanes may also have tried some later nonces."""
    match result:
        case (None | int() | Integral() as nonce, int() | Integral() as tried):
            return nonce == expected[0] and expected[1] <= int(tried) <= nonces
    return False


def _list_checks() -> Iterator[Call]:
    """Yields the searches in which a miner must agree with the fallback. They are short, because it may be slow."""
    headers = [sha256(bytes([seed])).digest() * 2 + HEADER[seed : seed + 16] for seed in range(8)]
    for index, header in enumerate(headers):
        yield Call(header, 2**250, 1_000 * index, 200 + index)  # several nonces are valid, and the first counts
    yield Call(HEADER, _ANY_HASH, 0, 2 * MOST_LANES)  # 0 is a nonce too, and the first valid lane counts
    yield Call(HEADER, _ANY_HASH, 2**32 - 1, 1)
    yield Call(HEADER, 0, 0, 100)
    for start in (2**31 - 2, 2**32 - 100):  # nonces are unsigned, and the last one is 2^32 - 1
        yield Call(HEADER, 2**251, start, 100)
        yield Call(HEADER, 0, start, 100)
    for before in range(MOST_LANES + 1):
        yield Call(_GENESIS, _GENESIS_HASH, _GENESIS_NONCE - before, before + 1)
    yield Call(_GENESIS, _GENESIS_HASH, _GENESIS_NONCE - 5, 5)  # the valid nonce is just outside the range
    yield Call(_GENESIS, _GENESIS_HASH, _GENESIS_NONCE + 1, 5)
    yield Call(_GENESIS, _GENESIS_HASH - 1, _GENESIS_NONCE, 1)  # all 256 bits count


def _list_long_checks(count: int) -> Iterator[tuple[Call, tuple[int, int]]]:
    """Yields searches of up to `count` nonces, with their results. They show faults in how a miner splits a range."""

    def valid_at(position: int, nonces: int) -> tuple[Call, tuple[int, int]]:
        return Call(_GENESIS, _GENESIS_HASH, _GENESIS_NONCE - position, nonces), (_GENESIS_NONCE, position + 1)

    yield Call(HEADER, _ANY_HASH, 0, count), (0, 1)  # the first chunk counts, and not the one that finishes first
    for size in _CHUNK_SIZES:
        if size < count:
            for position in (size - 1, size):
                yield valid_at(position, min(4 * size, count))
    for nonces in (count, max(1, count - 1)):  # the odd length leaves a remainder
        yield valid_at(nonces - 1, nonces)


def compare_miners(miners: Sequence[Miner], seconds: float) -> list[Judgement]:
    """Compare each further miner with the first, for about `seconds` on each side.

    All run in this process, because the speed of Python differs between processes by several percent.
    """
    judgements: list[Judgement] = []
    with progress("comparing", "miners", has_thread=False) as show:
        for miner in miners[1:]:
            judgements.append(_compare(miner, miners[0], seconds, partial(show, len(judgements), len(miners) - 1)))
    return judgements


def _compare(miner: Miner, first: Miner, seconds: float, report: Callable[[], None]) -> Judgement:
    # Both get slices of a similar duration, because load lowers the speed of long slices more than that of short ones.
    shortest_ns = max(miner.shortest_ns, first.shortest_ns)
    counts = [miner.find_count(shortest_ns), first.find_count(shortest_ns)]
    if max(counts) <= 2 * min(counts):  # similar miners get equal work, because speed depends on it
        counts = [max(counts)] * 2
    slices = _count_slices(shortest_ns)
    sides = [Side(partial(each.take_turn, slices=slices), n) for each, n in zip((miner, first), counts, strict=True)]
    pairs = measure_pairs(sides[0], sides[1], seconds, slices)
    ratios = [ratio for ratio, _ in zip(pairs, visit_cores(report), strict=False)]
    # A slice takes up to twice the shortest time, so a single pair can take longer than `seconds`.
    return judge(MINING, miner.name, ratios, max(seconds, 2 * shortest_ns / NS))
