"""Checks, times and compares the user's own search functions, for `--miner`."""

import reprlib
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from functools import partial
from hashlib import sha256
from numbers import Integral
from statistics import median
from types import ModuleType
from typing import NamedTuple

from pychain.base.errors import ConfigError
from pychain.base.signals import raise_if_signalled
from pychain.base.time import NS
from pychain.cli.bench.cores import measure_free_share
from pychain.cli.bench.miner_files import MinerFiles
from pychain.cli.bench.slices import COUNTS, Slice, choose_slice, open_timer
from pychain.cli.bench.suites import MINING, Case
from pychain.cli.bench.timing import subtract_setup, visit_cores
from pychain.cli.bench.turns import HEADER, SLICES
from pychain.cli.bench.verdicts import STEADY_RATIOS, Judgement, Ratio, Turn, judge, measure_pairs
from pychain.cli.output import progress
from pychain.native import reference
from pychain.native.mining import forced_kernel, using_kernel
from pychain.system.cpus import usable_cpus
from pychain.system.plugins.files import to_config_error

LONG_SLICE_NS = 4_000_000
"""A busy machine interrupts each slice that is so long, so repeating it in a turn would only leave fewer pairs."""
PLACEMENT_FACTOR = 1.005
"""Equal code can differ by this factor for a whole run, because of its addresses in memory. No pair shows that."""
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

    def is_solved_by(self, nonce: int) -> bool:
        """Returns True if a nonce is in the range, and gives the header a hash that meets the target."""
        is_in_range = self.start <= nonce < self.start + self.nonces
        return is_in_range and reference.search(self.header, self.target, nonce, 1)[0] == nonce


class Miner:
    """A user's search function that has passed its checks. Each use raises ConfigError if it fails or is wrong.

    name: `FILE.py:NAME`, as the user has typed it.
    slice: the calls with which it is timed.
    """

    def __init__(self, name: str, files: MinerFiles) -> None:
        self.name = name
        self._path, _, self._function_name = name.rpartition(":")
        if not (self._path.endswith(".py") and self._function_name):
            raise ConfigError(f"--miner {name}: name a file and its function, as in miner.py:search")
        file = files.import_file(self._path)
        self._module = file.module
        self._search = _find_function(self._module, self._path, self._function_name)
        self._longest_timed = 0
        # The file or the function may force a kernel. That must apply only to the miner's own turns.
        with using_kernel(file.kernel):
            for call in _list_checks():
                self._check(call, reference.search(*call))
            self.slice = self._choose_slice()
            for call, expected in _list_long_checks(self.slice.nonces):
                self._check(call, expected)
            self._kernel = forced_kernel()
        self._surroundings = files.save_surroundings(file)

    def as_case(self, around_turn: Callable[[], AbstractContextManager[None]] = nullcontext) -> Case:
        """Returns the miner's case for the mining suite. Its set-up is the quarter of its slice."""
        nonces, quarter = self.slice.nonces, self.slice.quarter

        def work(slices: int) -> None:
            if slices or quarter:  # the function need not accept an empty range
                self._search_to_end(nonces if slices else quarter)

        @contextmanager
        def begin_turn() -> Iterator[None]:
            with around_turn(), self.activate():
                yield

        return Case(MINING, self.name, "hashes/s", work, nonces - quarter, slice_nonces=nonces, context=begin_turn)

    def take_turn(self, timed: Slice, repeats: int) -> Turn:
        """Time a slice and its quarter `repeats` times, and return the difference of the fastest two calls."""
        counts = [timed.nonces, timed.quarter] if timed.quarter else [timed.nonces]
        with self.activate(), open_timer(self._search_to_end) as time_call:
            rounds = [[time_call(count) for count in counts] for _ in range(repeats)]
        whole, *quarters = (min(calls, key=lambda each: each.elapsed_ns) for calls in zip(*rounds, strict=True))
        elapsed_ns = subtract_setup(whole.elapsed_ns, sum(each.elapsed_ns for each in quarters))
        undisturbed_ns = subtract_setup(whole.undisturbed_ns, sum(each.undisturbed_ns for each in quarters))
        # Waiting for a core delays a thread that computes, but not one that polls a device, so either time can be true.
        # A thread with workers also waits for their cores, which is a part of its true time.
        times_ns = (elapsed_ns, undisturbed_ns if timed.is_alone else elapsed_ns)
        cost_ns = sum(each.undisturbed_ns for each in (whole, *quarters))
        return Turn(timed.nonces - timed.quarter, elapsed_ns, min(times_ns), max(times_ns), cost_ns)

    def check_again(self) -> None:
        """Check that the function still searches whole ranges, up to the longest one for which it was timed.

        A timed call shows only that the end of its range was searched, and one of billions of nonces shows nothing.
        """
        with self.activate():
            for nonces in sorted({self.slice.quarter, self.slice.nonces, self._longest_timed} - {0}):
                self.check_whole_range(nonces)
            for eighths in (1, 3, 5):  # one of several workers may have stopped
                self._check(*_place_valid_nonce(self.slice.nonces * eighths // 8, self.slice.nonces))

    def check_whole_range(self, nonces: int) -> None:
        """Check that the function finds a valid nonce at the end of a range of this length. It must be activated."""
        self._check(*_place_valid_nonce(nonces - 1, nonces))

    def search(self, call: Call) -> tuple[int | None, int]:
        """Returns the result of a search whose answer is unknown, after verifying its nonce. It must be activated."""
        result = self._call(call)
        match result:
            case (None, int() | Integral() as tried) if tried == call.nonces:
                return None, call.nonces
            case (int() | Integral() as nonce, int() | Integral() as tried) if call.is_solved_by(int(nonce)):
                if int(nonce) - call.start < int(tried) <= call.nonces:
                    return int(nonce), int(tried)
        raise self._refuse(f"it returns the invalid result {reprlib.repr(result)} for", call)

    def activate(self) -> AbstractContextManager[None]:
        """Restore what the miner's imports and workers depend on. Returns a context in which its kernel is forced."""
        self._surroundings.restore()
        return using_kernel(self._kernel)

    def _choose_slice(self) -> Slice:
        with open_timer(self._search_in_vain) as time_call:
            chosen = choose_slice(time_call)
        if chosen is None:
            raise ConfigError(
                f"{self.name} takes no longer for {COUNTS[-1]:,} nonces than for a few, so it skips nonces"
            )
        return chosen

    def _search_to_end(self, count: int) -> None:
        """Make a timed call. Its last nonce is the valid one if possible, because "no nonce" would need no work."""
        if count > _GENESIS_NONCE:
            self._search_in_vain(count)
        else:
            self.check_whole_range(count)
            self._longest_timed = max(self._longest_timed, count)

    def _search_in_vain(self, count: int) -> None:
        self._check(Call(HEADER, 0, 0, count), (None, count))  # no hash meets a target of 0
        self._longest_timed = max(self._longest_timed, count)

    def _check(self, call: Call, expected: tuple[int | None, int]) -> None:
        """Call the function. Raises ConfigError, with the arguments, unless its result agrees with `expected`."""
        result = self._call(call)
        if not _is_right(result, expected, call.nonces):
            raise self._refuse(f"it returns {reprlib.repr(result)} instead of {expected} for", call)

    def _call(self, call: Call) -> object:
        """Returns the function's result. Raises ConfigError, with the arguments, if it fails or changes the header."""
        header = bytes(bytearray(call.header))  # a copy, because C code can write to `bytes`
        try:
            result = self._search(header, call.target, call.start, call.nonces)
        except BaseException as error:
            raise_if_signalled(error)
            cause = to_config_error(self._module, self._path, error, self._first_line())
            raise ConfigError(f"{self.name} fails: {cause}. The call was {call.format(self._function_name)}") from None
        if header[:-4] != call.header[:-4]:  # the header's own nonce is ignored
            raise self._refuse("it changes the header in", call)
        return result

    def _refuse(self, fault: str, call: Call) -> ConfigError:
        """Returns the error for a wrong result. `fault` is the text that precedes the call."""
        place = f"{self._path}:{self._first_line()}"
        return ConfigError(f"{self.name} is wrong: {place}: {fault} {call.format(self._function_name)}")

    def _first_line(self) -> int:
        """Returns the line on which the file defines the function, or 1 if the function comes from elsewhere."""
        code = getattr(self._search, "__code__", None)
        return code.co_firstlineno if code and code.co_filename == self._module.__file__ else 1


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
    count = min(count, _GENESIS_NONCE)
    yield Call(HEADER, _ANY_HASH, 0, count), (0, 1)  # the first chunk counts, and not the one that finishes first
    for size in _CHUNK_SIZES:
        if size < count:
            for position in (size - 1, size):
                yield _place_valid_nonce(position, min(4 * size, count))
    for nonces in (count, max(1, count - 1)):  # the odd length leaves a remainder
        yield _place_valid_nonce(nonces - 1, nonces)


def _place_valid_nonce(position: int, nonces: int) -> tuple[Call, tuple[int, int]]:
    """Returns a search whose first valid nonce is at `position`, and the search's result.

    The position is limited, because no range can have more nonces before that of the genesis block.
    """
    position = min(position, _GENESIS_NONCE)
    start = _GENESIS_NONCE - position
    return Call(_GENESIS, _GENESIS_HASH, start, min(nonces, 2**32 - start)), (_GENESIS_NONCE, position + 1)


def check_miners_again(miners: Sequence[Miner]) -> None:
    """Raises ConfigError if a miner has stopped doing all its work, as after another one has taken its device."""
    # The first miner also comes last, so that each is checked directly after another one has run.
    for miner in [*miners, miners[0]] if len(miners) > 1 else miners:
        miner.check_again()


def compare_miners(miners: Sequence[Miner], seconds: float) -> list[Judgement]:
    """Compare each further miner with the first, for about `seconds` on each side.

    All run in this process, because the speed of Python differs between processes by several percent.
    """
    judgements: list[Judgement] = []
    with progress("comparing", "miners", has_thread=False) as show:
        for miner in miners[1:]:
            judgements.append(_compare(miner, miners[0], seconds, partial(show, len(judgements), len(miners) - 1)))
            check_miners_again([miners[0], miner])
    return judgements


def _compare(miner: Miner, first: Miner, seconds: float, report: Callable[[], None]) -> Judgement:
    # Both get slices of a similar duration, because load lowers the speed of long slices more than that of short ones.
    duration_ns = max(miner.slice.duration_ns, first.slice.duration_ns)
    ours, theirs = miner.slice.lengthen(duration_ns), first.slice.lengthen(duration_ns)
    if not (ours.quarter and theirs.quarter):  # a subtraction on one side would favour that side
        ours, theirs = ours._replace(quarter=0), theirs._replace(quarter=0)
    repeats = SLICES if duration_ns < LONG_SLICE_NS else 1
    free_shares: list[float] = []

    def between_pairs() -> None:
        report()
        # Nobody reports how long a miner's workers wait for their cores, so other threads find that out.
        if not (ours.is_alone and theirs.is_alone):
            free_shares.append(measure_free_share(usable_cpus()))

    sides = partial(miner.take_turn, ours, repeats), partial(first.take_turn, theirs, repeats)
    pairs = measure_pairs(*sides, seconds, repeats, fewest=STEADY_RATIOS)
    ratios = [ratio for _, ratio in zip(visit_cores(between_pairs), pairs, strict=False)]
    upwards, downwards = (PLACEMENT_FACTOR / (1 if each.is_alone else median(free_shares)) for each in (ours, theirs))
    ratios = [Ratio(each.measured, each.least / downwards, each.most * upwards) for each in ratios]
    spent_s = max(seconds, STEADY_RATIOS * repeats * duration_ns / NS)
    return judge(MINING, miner.name, ratios, spent_s, (ours.nonces, theirs.nonces))
