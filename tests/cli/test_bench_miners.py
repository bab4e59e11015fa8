"""`pychain bench --miner`: which functions it accepts, how it refuses the others, and what it reports."""

import json
import pkgutil
import shutil
import subprocess
import sys
import time
from contextlib import nullcontext
from importlib.util import find_spec
from pathlib import Path

import pytest

from pychain import native
from pychain.base.errors import ConfigError
from pychain.cli.bench import cores, miners, slices
from pychain.cli.bench.miner_files import MinerFiles
from pychain.cli.bench.miners import Miner, compare_miners
from pychain.cli.bench.timing import measure_in_turns
from pychain.native import reference
from pychain.native.mining import forced_kernel
from tests.cli.run import EXIT_USAGE, Shell
from tests.support.waiting import TIMEOUT_S

needs_core = pytest.mark.skipif(not native.compiled, reason="needs the C core")


@pytest.fixture
def short_calls(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shortens what takes seconds. The tests that use this assert no rate."""
    monkeypatch.setattr(cores, "RUN_S_PER_THREAD", 0)
    monkeypatch.setattr(cores, "PROBE_ROUNDS", 100)
    monkeypatch.setattr(slices, "LONG_CALL_NS", 10_000_000)
    monkeypatch.setattr(slices, "SHARED_LONG_CALL_NS", 20_000_000)
    monkeypatch.setattr(slices, "LONGEST_CALL_NS", 20_000_000)
    monkeypatch.setattr(slices, "SHORTEST_SHARED_SLICE_NS", 0)


@pytest.fixture
def shell(capsys: pytest.CaptureFixture[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch, short_calls) -> Shell:
    monkeypatch.chdir(tmp_path)
    return Shell(capsys, "--seconds", "0.005")


def write_miner(path: str | Path, body: str = "return right(header, target, start, count)", top: str = "") -> str:
    """Write a file whose function `search` has this body from line 4 on. Returns the value for `--miner`."""
    Path(path).parent.mkdir(exist_ok=True)
    lines = ["from pychain.native import search as right", top, "def search(header, target, start, count):"]
    Path(path).write_text("\n".join([*lines, *(f"    {line}" for line in body.splitlines())]), encoding="utf-8")
    return f"{path}:search"


def test_miners_get_rows_and_each_further_one_is_compared_with_the_first(shell: Shell) -> None:
    names = [write_miner(f"{name}.py") for name in ("first", "second", "third")]

    report = shell.ok("bench", "--json", *(f"--miner={name}" for name in names)).json

    assert all(row["benchmark"].startswith("mining") for row in report["rows"])
    assert [row["name"] for row in report["rows"] if row["benchmark"] == "mining"][-3:] == names
    assert [(each["benchmark"], each["name"]) for each in report["comparisons"]] == [("mining", n) for n in names[1:]]
    for each in report["comparisons"]:
        fields = ["benchmark", "name", "ratio", "low", "high", "verdict", "slice_nonces", "other_slice_nonces"]
        assert list(each) == fields
        assert 0 < each["low"] <= each["ratio"] <= each["high"]
    assert [row["name"] for row in report["rows"] if row.get("slice_nonces")] == names
    results = {each["name"]: each for each in report["results"]}
    assert all(results[name]["baseline"] in ("hashlib", "reference") for name in names)


def test_table_and_picture_name_a_miner_as_typed(shell: Shell, monkeypatch) -> None:
    monkeypatch.setattr("pychain.cli.bench.verdicts._find_verdict", lambda *_: "unclear")
    first, second = write_miner("a.py"), write_miner("copy (1) of $a_$.py", top="print('loading')")

    result = shell("bench", "--miner", first, "--miner", second, "--plot", "rates.svg")

    assert (result.code, result.err) == (0, "loading\n")
    shown = " ".join(result.out.split())
    assert f"Mining with {second}: " in shown
    assert f"{second} compared with {first}: unclear" in shown
    assert "To settle what is unclear, " in shown
    assert f"<!-- {second} -->" in Path("rates.svg").read_text(encoding="utf-8")


SEARCH = "nonce, tried = right(header, target, start, count)\n"
WRONG = {
    "finds nothing": "return None, count",
    "ignores the start": "return right(header, target, 0, count)",
    "misses the last nonce": SEARCH + "return (nonce if tried < count else None), tried",
    "goes past the end": "return right(header, target, start, min(count + 1, 2**32 - start))[0], count",
    "misses a hash that equals the target": "return right(header, max(0, target - 1), start, count)",
    "compares only 64 bits": "return right(header, target | 2**192 - 1, start, count)",
    "takes the nonce 0 for none": SEARCH + "return nonce or None, tried",
    "has signed nonces": SEARCH + "return nonce and nonce % 2**31, tried",
    "skips a lane": SEARCH + "return (None, count) if tried == 38 else (nonce, tried)",
    "finds nothing late in a long range": SEARCH + "return (None, count) if tried > 250 else (nonce, tried)",
    "misses the highest nonce": SEARCH + "return (None, count) if nonce == 2**32 - 1 else (nonce, tried)",
    "takes the last valid lane": SEARCH + "return (start + 7, 8) if count > 7 and target >> 255 else (nonce, tried)",
    "counts too many": SEARCH + "return nonce, 2 * count",
    "returns only the nonce": SEARCH + "return nonce",
}


@pytest.mark.parametrize("fault", WRONG)
def test_wrong_miner_is_refused_with_a_call_that_shows_it(shell: Shell, fault: str) -> None:
    message = shell.fails(EXIT_USAGE, "bench", "--miner", write_miner("wrong.py", WRONG[fault]))

    assert "wrong.py:search is wrong" in message
    call, module = message.rpartition(" for ")[2], {}
    exec(Path("wrong.py").read_text(), module)
    assert eval(call, module) != eval(call, {"search": reference.search})


WRONG_IN_CHUNKS = {
    "leaves a gap after each chunk": "[(at, 1024) for at in range(0, count, 1025)]",
    "ends each chunk early": "[(at, 999) for at in range(0, count, 1000)]",
    "lets the last chunk win": "[(at, 1024) for at in range(0, count, 1024)][::-1]",
    "gives two threads the same part": "[(0, count // 2), (0, count // 4), (count * 3 // 4, count)]",
    "drops the remainder": "[(0, count // 4 * 4)]",
}


@pytest.mark.parametrize("fault", WRONG_IN_CHUNKS)
def test_miner_that_splits_a_long_range_wrongly_is_refused(tmp_path: Path, monkeypatch, fault: str) -> None:
    body = (
        f"for at, size in {WRONG_IN_CHUNKS[fault]} if count > 999 else [(0, count)]:\n"
        "    if (nonce := right(header, target, start + at, min(size, count - at))[0]) is not None:\n"
        "        return nonce, count\n"
        "return None, count"
    )
    monkeypatch.setattr(miners, "choose_slice", lambda _: slices.Slice(4096, 10**6, 1024, True))
    with MinerFiles() as files, pytest.raises(ConfigError, match="is wrong"):
        Miner(write_miner(tmp_path / "chunks.py", body), files)


def test_miner_that_overwrites_the_header_is_refused(shell: Shell) -> None:
    body = SEARCH + "ctypes.memmove(header, header[::-1], 80)\nreturn nonce, tried"
    assert "changes the header" in shell.fails(
        EXIT_USAGE, "bench", "--miner", write_miner("swapping.py", body, "import ctypes")
    )


def test_miner_that_does_not_search_for_an_impossible_target_is_refused(shell: Shell) -> None:
    name = write_miner("lazy.py", "return right(header, target, start, count) if target else (None, count)")
    assert "skips nonces" in shell.fails(EXIT_USAGE, "bench", "--miner", name)


@pytest.mark.parametrize(
    ("name", "source", "expected"),
    [
        ("absent.py:search", "", "no file absent.py"),
        ("mine.py", "", "as in miner.py:search"),
        ("mine.py:", "", "as in miner.py:search"),
        ("mine.py:serach", "def search(): pass", "mine.py has no function 'serach'; it defines search"),
        ("mine.py:search", "search = 5", "mine.py has no function 'search'"),
        ("mine.py:search", "\ndef search(", "mine.py:2: SyntaxError"),
        ("mine.py:search", "import absent_library", "mine.py:1: ModuleNotFoundError"),
        ("mine.py:search", "def search(header): pass", "mine.py:search fails: mine.py:1: TypeError"),
        ("mine.py:search", "def search(*_):\n    1 / 0", "mine.py:search fails: mine.py:2: ZeroDivisionError"),
        ("mine.py:search", "def search(*_):\n    raise SystemExit(0)", "mine.py:2: SystemExit"),
        ("mine.py:search", "import asyncio\ndef search(*_): raise asyncio.CancelledError", "mine.py:2: CancelledError"),
    ],
)
def test_unusable_miner_gets_one_message(shell: Shell, name: str, source: str, expected: str) -> None:
    Path("mine.py").write_text(source)
    assert expected in shell.fails(EXIT_USAGE, "bench", "--miner", name)


def test_miner_that_raises_only_while_it_is_timed_gets_one_message(shell: Shell, monkeypatch) -> None:
    name = write_miner("late.py", "assert not sys.is_timing\nreturn right(header, target, start, count)", "import sys")
    monkeypatch.setattr(sys, "is_timing", False, raising=False)

    def begin_timing(*arguments):
        sys.is_timing = True
        return measure_in_turns(*arguments)

    monkeypatch.setattr("pychain.cli.bench.rows.measure_in_turns", begin_timing)

    assert "late.py:4: AssertionError" in shell.fails(EXIT_USAGE, "bench", "--miner", name)


STOPPING = {
    "all ranges": "return None, count",
    "long ranges": "return (None, count) if count > 300 else right(header, target, start, count)",
    "the end of a range": "return right(header, target, start, count - count // 4)[0], count",
    "the first of two parts": "return right(header, target, start + count // 2, count - count // 2)[0], count",
}


@pytest.mark.parametrize("skipped", STOPPING)
@pytest.mark.parametrize("phase", ["rows.measure_in_turns", "miners.measure_pairs"])
def test_miner_that_stops_hashing_while_it_is_timed_gets_no_result(shell: Shell, monkeypatch, phase, skipped) -> None:
    body = f"if sys.has_stopped: {STOPPING[skipped]}\nreturn right(header, target, start, count)"
    stopping = write_miner("stopping.py", body, "import sys")
    monkeypatch.setattr(sys, "has_stopped", False, raising=False)
    monkeypatch.setattr(miners, "choose_slice", lambda _: slices.Slice(4096, 10**6, 1024, True))
    measure = pkgutil.resolve_name(f"pychain.cli.bench.{phase}")

    def stop_and_measure(*arguments, **options):
        sys.has_stopped = True
        return measure(*arguments, **options)

    monkeypatch.setattr(f"pychain.cli.bench.{phase}", stop_and_measure)
    others = ["--miner", write_miner("other.py")] if phase == "miners.measure_pairs" else []

    assert "stopping.py:search is wrong" in shell.fails(EXIT_USAGE, "bench", *others, "--miner", stopping)


@pytest.mark.parametrize("phase", ["rows.measure_in_turns", "miners.measure_pairs"])
def test_miner_that_skips_a_single_timed_call_gets_no_result(shell: Shell, monkeypatch, phase: str) -> None:
    body = "if sys.failures: return sys.failures.pop(), count\nreturn right(header, target, start, count)"
    flaky = write_miner("flaky.py", body, "import sys")
    monkeypatch.setattr(sys, "failures", [], raising=False)
    monkeypatch.setattr(miners, "choose_slice", lambda _: slices.Slice(4096, 10**6, 1024, True))
    measure = pkgutil.resolve_name(f"pychain.cli.bench.{phase}")

    def fail_once_and_measure(*arguments, **options):
        sys.failures.append(None)
        return measure(*arguments, **options)

    monkeypatch.setattr(f"pychain.cli.bench.{phase}", fail_once_and_measure)
    others = ["--miner", write_miner("other.py")] if phase == "miners.measure_pairs" else []

    assert "flaky.py:search is wrong" in shell.fails(EXIT_USAGE, "bench", *others, "--miner", flaky)


SHARED_DEVICE = """
from pychain.native import search as right
last_user = None

def failing(header, target, start, count):
    global last_user
    has_lost_device = last_user == "taking"
    if RECOVERS:
        last_user = "failing"
    return (None, count) if has_lost_device else right(header, target, start, count)

def taking(header, target, start, count):
    global last_user
    last_user = "taking"
    return right(header, target, start, count)
"""


@pytest.mark.parametrize("recovers", [False, True], ids=["for good", "for one call"])
def test_miner_that_loses_its_device_to_another_gets_no_result(shell: Shell, recovers: bool) -> None:
    Path("shared.py").write_text(f"RECOVERS = {recovers}{SHARED_DEVICE}")

    message = shell.fails(EXIT_USAGE, "bench", "--miner=shared.py:failing", "--miner=shared.py:taking")

    assert "shared.py:failing is wrong" in message


def test_miner_is_checked_on_the_longer_slices_of_a_comparison(shell: Shell, monkeypatch) -> None:
    capped = write_miner("capped.py", "return right(header, target, start, min(count, 4096))[0], count")
    chosen = iter([slices.Slice(4096, 8 * 10**6, 1024, True), slices.Slice(4096, 10**6, 1024, True)])
    monkeypatch.setattr(miners, "choose_slice", lambda _: next(chosen))

    message = shell.fails(EXIT_USAGE, "bench", "--miner", write_miner("slow.py"), "--miner", capped)

    assert "capped.py:search is wrong" in message


def test_miner_needs_the_mining_suite(shell: Shell) -> None:
    assert "mining" in shell.fails(EXIT_USAGE, "bench", "hashing", "--miner", write_miner("mine.py"))


def test_miner_may_return_numpy_integers_and_count_all_its_lanes(tmp_path: Path, short_calls) -> None:
    body = "nonce, _ = right(header, target, start, count)\nreturn nonce and numpy.uint32(nonce), numpy.int64(count)"
    name = write_miner(tmp_path / "numpy.py", body, "import numpy")  # its file must not hide the library
    with MinerFiles() as files:
        assert Miner(name, files).as_case().name == name


def test_versions_in_two_folders_import_their_own_modules(tmp_path: Path) -> None:
    for version in ("old", "new"):
        write_miner(tmp_path / version / "miner.py", top="from rounds import VERSION")
        (tmp_path / version / "rounds.py").write_text(f"VERSION = {version!r}")
    search_path = [*sys.path]

    with MinerFiles() as files:
        found = [files.import_file(str(tmp_path / version / "miner.py")).module.VERSION for version in ("old", "new")]

    assert found == ["old", "new"]
    assert sys.path == search_path
    assert not {"miner", "rounds"} & {*sys.modules}


@pytest.mark.parametrize("is_on_path", [False, True], ids=["pychain", "python -m pychain"])
def test_import_inside_a_miner_gets_the_module_of_its_folder(shell: Shell, monkeypatch, is_on_path: bool) -> None:
    names = []
    for folder in ("old", ".", "new"):
        body = f"import rounds\nassert rounds.FOLDER == {folder!r}\nreturn right(header, target, start, count)"
        names.append(write_miner(f"{folder}/miner.py", body))
        Path(folder, "rounds.py").write_text(f"FOLDER = {folder!r}")
    if is_on_path:
        monkeypatch.syspath_prepend(Path.cwd())

    shell.ok("bench", *(f"--miner={name}" for name in [*names, f"./{names[0]}"]))


@needs_core
def test_versions_in_two_folders_import_their_own_extension_modules(tmp_path: Path) -> None:
    core = find_spec("pychain.native._core").origin
    folders = [tmp_path.resolve() / version for version in ("old", "new")]
    for folder in folders:
        write_miner(folder / "miner.py", top="import _core")
        shutil.copy(core, folder)
    program = (
        "import sys\nfrom pychain.cli.bench.miner_files import MinerFiles\n"
        "with MinerFiles() as files:\n"
        "    for folder in sys.argv[1:]: print(files.import_file(f'{folder}/miner.py').module._core.__file__)"
    )

    # An extension module cannot be unloaded, so the copies stay out of this process.
    shown = subprocess.check_output([sys.executable, "-c", program, *folders], text=True)

    assert [Path(line).parent for line in shown.splitlines()] == folders


def test_miner_that_changes_the_directory_moves_no_other_path(shell: Shell) -> None:
    first, second = write_miner("own/moving.py", top="import os; os.chdir('own')"), write_miner("other.py")
    folder = Path.cwd()

    shell.ok("bench", "--miner", first, "--miner", second, "--plot", "rates.svg")

    assert (folder / "rates.svg").exists()


def test_output_of_a_miners_programs_and_c_code_stays_out_of_the_json(tmp_path: Path) -> None:
    top = "import ctypes, os; os.system('echo from make'); ctypes.CDLL(None).puts(b'from C')"
    options = ["--json", "--seconds", "0.001", "--miner", write_miner(tmp_path / "noisy.py", top=top)]

    done = subprocess.run([sys.executable, "-m", "pychain", "bench", *options], capture_output=True, check=True)

    assert json.loads(done.stdout)["rows"]
    assert done.stderr == b"from make\nfrom C\n"


def test_long_name_leaves_the_bars_their_width(shell: Shell, monkeypatch: pytest.MonkeyPatch) -> None:
    figures = []
    monkeypatch.setattr("pychain.cli.bench.plot.save", lambda figure, path: figures.append(figure))

    shell.ok("bench", "--miner", write_miner("a-long-name-" * 9 + ".py"), "--plot", "rates.png")

    [figure] = figures
    figure.draw_without_rendering()
    assert figure.axes[0].get_position().width * figure.get_figwidth() > 5


def run_bench(folder: Path, *names: str) -> subprocess.CompletedProcess[str]:
    """Run the command in a process of its own, which a miner may crash or fill with workers."""
    command = [sys.executable, "-m", "pychain", "bench", "--seconds", "0.001", *(f"--miner={name}" for name in names)]
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False, timeout=TIMEOUT_S)


WORKER = """
import multiprocessing, os
def locate(): return __file__, os.getcwd()
def ask_worker():
    with multiprocessing.Pool(1) as pool:
        assert pool.apply_async(locate).get(30) == (__file__, os.path.dirname(__file__))
os.chdir(os.path.dirname(__file__))
"""


@pytest.mark.wide
@pytest.mark.parametrize("file", ["miner.py", "queue.py", "miner.v2.py"])
def test_new_workers_run_the_code_of_their_own_miner(tmp_path: Path, file: str) -> None:
    # Each miner starts one worker once both are loaded.
    body = f"""
if os.path.exists({str(tmp_path / "new" / "loaded")!r}) and not os.path.exists("asked"):
    open("asked", "w").close()
    ask_worker()
return right(header, target, start, count)"""
    for version in ("old", "new"):
        write_miner(tmp_path / version / file, body, WORKER + "open('loaded', 'w').close()")

    done = run_bench(tmp_path, f"old/{file}:search", f"new/{file}:search")

    assert done.returncode == 0, done.stderr
    assert len([*tmp_path.glob("*/asked")]) == 2


def test_miner_has_an_absolute_file_and_a_spec(shell: Shell) -> None:
    top = "import os; assert os.path.isabs(__file__) and __spec__.origin == __file__"
    shell.ok("bench", "--miner", write_miner("mine.py", top=top))


def test_module_that_another_miner_hides_is_refused(shell: Shell) -> None:
    top = "import os, sys; sys.path.insert(0, os.path.dirname(__file__) + '/src'); import hidden_rounds"
    names = [write_miner(f"{version}/miner.py", top=top) for version in ("old", "new")]
    for version in ("old", "new"):
        write_miner(f"{version}/src/hidden_rounds.py")

    try:
        message = shell.fails(EXIT_USAGE, "bench", *(f"--miner={name}" for name in names))
    finally:
        sys.modules.pop("hidden_rounds", None)

    assert "old/src/hidden_rounds.py instead of" in message


@pytest.mark.parametrize("call", ["crash()", pytest.param("pool.submit(crash).result()", marks=pytest.mark.wide)])
def test_crash_names_the_miners_file_and_line(tmp_path: Path, call: str) -> None:
    top = "import ctypes, resource, concurrent.futures as f; resource.setrlimit(resource.RLIMIT_CORE, (0, 0))\n"
    top += "def crash(): ctypes.string_at(1)\npool = f.ProcessPoolExecutor(1)"
    write_miner(tmp_path / "crashing.py", call, top)

    done = run_bench(tmp_path, "crashing.py:search")

    assert done.returncode != 0
    assert 'crashing.py", line 3 in crash' in done.stderr


@needs_core
def test_kernel_that_a_miner_forces_applies_only_to_its_own_turns(shell: Shell) -> None:
    body = "assert native.kernel.startswith('sha256:portable')\nreturn right(header, target, start, count)"
    forcing = write_miner("forcing.py", body, "from pychain import native; native.use('sha256:portable')")
    before = forced_kernel()

    # The file is executed only once, but its kernel also applies to its second miner.
    shown = shell.ok("bench", "--miner", write_miner("plain.py"), "--miner", forcing, "--miner", "./" + forcing).out

    assert forced_kernel() == before
    assert ("PYCHAIN_KERNEL" in shown) is (before is not None)


class ScriptedMiners:
    """Makes miners on clocks that advance only by their calls.

    A busy machine takes the core away for 3 ms after each 3 ms, and leaves workers half of their time.
    """

    def __init__(self, folder: Path, files: MinerFiles) -> None:
        self.now_ns = self.cpu_ns = self.waited_ns = 0
        self.is_busy = False
        self._folder = folder
        self._files = files

    def make(self, call_ns: int, nonce_ns: int, runs_on: str = "thread") -> Miner:
        def spend(count: int) -> None:
            cost_ns = call_ns + count * nonce_ns
            delay_ns = self.is_busy * (cost_ns // 3_000_000) * 3_000_000
            self.now_ns += cost_ns + (0 if runs_on in ("device", "polled device") else delay_ns)
            if runs_on == "thread":
                self.cpu_ns += cost_ns
                self.waited_ns += delay_ns
            elif runs_on == "polled device":
                self.cpu_ns += cost_ns - delay_ns // 2
                self.waited_ns += delay_ns // 2

        path = self._folder / f"miner_{call_ns}_{nonce_ns * 1000:.0f}.py"
        # The answers of long searches are known, so that billions of nonces take no real time.
        body = f"""spend(count)
if target and start <= {miners._GENESIS_NONCE} < start + count:
    start, count, skipped = {miners._GENESIS_NONCE}, 1, {miners._GENESIS_NONCE} - start
    nonce, tried = right(header, target, start, count)
    return nonce, tried + skipped
return right(header, target, start, count) if target else (None, count)"""
        name = write_miner(path, body)
        self._files.import_file(str(path)).module.spend = spend
        return Miner(name, self._files)

    def open_timer(self, search):
        return nullcontext(lambda nonces: slices._time_call(search, nonces, lambda: self.waited_ns))


@pytest.fixture
def scripted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    with MinerFiles() as files:
        machine = ScriptedMiners(tmp_path, files)
        monkeypatch.setattr(time, "perf_counter_ns", lambda: machine.now_ns)
        for clock in ("thread_time_ns", "process_time_ns"):
            monkeypatch.setattr(time, clock, lambda: machine.cpu_ns)
        monkeypatch.setattr(miners, "open_timer", machine.open_timer)
        monkeypatch.setattr(miners, "measure_free_share", lambda _: 0.5 if machine.is_busy else 1)
        yield machine


@pytest.mark.parametrize("call_ns", [20_000, 5_000_000], ids=["numba", "numpy"])
def test_cost_of_a_call_does_not_lower_the_rate(scripted: ScriptedMiners, call_ns: int) -> None:
    (rate,) = measure_in_turns([scripted.make(call_ns, 1_000).as_case()], 0.01, lambda _: None)
    assert rate.median == 1e6


@pytest.mark.parametrize("call_ns", [2_001, 150_000, 5_000_000])
@pytest.mark.parametrize(("nonce_ns", "verdict"), [(1_000, "same"), (1_025, "slower"), (975, "faster")])
def test_verdict_is_on_the_further_miner(scripted: ScriptedMiners, call_ns: int, nonce_ns: int, verdict: str) -> None:
    [(comparison, *_)] = compare_miners([scripted.make(2_000, 1_000), scripted.make(call_ns, nonce_ns)], 0.1)
    assert (comparison.verdict, comparison.ratio) == (verdict, pytest.approx(1_000 / nonce_ns, abs=0.001))


def test_load_does_not_hide_a_small_change_of_a_plain_function(scripted: ScriptedMiners) -> None:
    scripted.is_busy = True

    [(comparison, *_)] = compare_miners([scripted.make(20_000, 1_000), scripted.make(20_000, 1_025)], 0.1)

    assert (comparison.verdict, comparison.ratio) == ("slower", pytest.approx(1 / 1.025, abs=0.001))


@pytest.mark.parametrize("begins_late", [False, True])
@pytest.mark.parametrize("runs_on", ["thread", "workers", "device", "polled device"])
@pytest.mark.parametrize("nonce_ns", [700, 1_000, 1_400])
def test_interval_has_the_true_ratio_under_load(scripted: ScriptedMiners, runs_on, nonce_ns, begins_late) -> None:
    scripted.is_busy = not begins_late
    compared = [scripted.make(2_000, 1_000), scripted.make(2_000_000, nonce_ns, runs_on)]
    scripted.is_busy = True

    [(comparison, *_)] = compare_miners(compared, 0.1)

    assert comparison.low <= 1_000 / nonce_ns <= comparison.high


def test_load_does_not_favour_the_miner_with_the_cheaper_call(scripted: ScriptedMiners) -> None:
    compared = [scripted.make(2_000, 1_000), scripted.make(150_000, 1_000)]
    scripted.is_busy = True

    [(comparison, *_)] = compare_miners(compared, 1)

    assert (comparison.ratio, comparison.verdict in ("faster", "slower")) == (1, False)


def test_launch_is_subtracted_from_both_devices_or_from_neither(scripted: ScriptedMiners) -> None:
    devices = [scripted.make(launch_ns, 0.125, "device") for launch_ns in (27_000_000, 29_000_000)]

    [(comparison, *_)] = compare_miners(devices, 0.1)

    assert comparison.verdict == "same"
