"""`pychain bench --against`: what it compares, and how it reports a build that does not work."""

import ast
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import venv
from pathlib import Path
from sysconfig import get_path

import psutil
import pytest

import pychain
from pychain import native
from pychain.cli.bench import builds, turns
from pychain.cli.bench.suites import VERSION_ROLLING
from tests.cli.run import EXIT_USAGE, Shell

pytestmark = pytest.mark.skipif(not native.compiled, reason="needs the C core")
KERNELS = [name for name in native.kernels() if name.startswith("sha256:")]


@pytest.fixture
def shell(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> Shell:
    monkeypatch.setattr(builds, "FEWEST_RATIOS", 1)  # one round is quick, and its verdict does not depend on timing
    return Shell(capsys, "--seconds", "0.001")


class OtherBuild:
    """A virtual environment with a copy of the package."""

    def __init__(self, folder: Path) -> None:
        venv.create(folder, symlinks=True)
        self.python = str(folder / "bin" / "python")
        (site,) = folder.glob("lib/*/site-packages")
        (site / "libraries.pth").write_text(get_path("platlib"))
        self.package = site / "pychain"
        self.package.mkdir()
        (self.package / "__init__.py").touch()
        shutil.copytree(Path(pychain.__file__).parent / "native", self.package / "native")

    def change(self, code: str) -> None:
        """Append code to `pychain.native`."""
        with (self.package / "native" / "__init__.py").open("a") as source:
            source.write(f"{code}\n")


@pytest.fixture
def other(tmp_path: Path) -> OtherBuild:
    return OtherBuild(tmp_path / "before")


def test_each_kernel_is_compared_without_and_with_version_rolling(shell: Shell, other: OtherBuild) -> None:
    report = shell.ok("bench", "mining", "--against", other.python, "--json").json

    compared = sorted((each["benchmark"], each["name"]) for each in report["comparisons"])
    assert compared == sorted((benchmark, name) for benchmark in ("mining", VERSION_ROLLING) for name in KERNELS)
    assert (report["rows"], report["results"]) == ([], [])
    assert {each["verdict"] for each in report["comparisons"]} == {"unclear"}  # it had only one round
    assert "--seconds" in report["caveat"]


def test_other_build_is_not_replaced_by_the_environment(
    shell: Shell, other: OtherBuild, monkeypatch: pytest.MonkeyPatch
) -> None:
    clone = Path(pychain.__file__).resolve().parents[1]
    monkeypatch.chdir(clone)
    monkeypatch.setenv("PYTHONPATH", str(clone))
    monkeypatch.setenv("PYCHAIN_KERNEL", "sha256:of-another-build")
    other.change("def kernels(): return ['sha256:portable', 'sha256:gone']")

    shown = " ".join(shell.ok("bench", "--against", other.python).out.split())

    assert f"this build {clone / 'pychain'} other build {other.package.resolve()}" in shown
    assert shown.count("sha256:portable unclear") == 2
    assert "sha256:gone" in shown.partition("Only one of the builds has")[2]


@pytest.mark.wide
def test_verdict_is_on_this_build_and_only_on_the_changed_search(other: OtherBuild, monkeypatch) -> None:
    """Both builds have a scripted clock. In the other build, version rolling takes 5% longer, after its set-up."""
    this = OtherBuild(other.package.parents[4] / "after")
    for build, setup_ns, rolling_ns in ((this, 90_000, 100), (other, 10_000, 105)):
        build.change(
            "import time\nnow_ns = [0]\ntime.perf_counter_ns = lambda: now_ns[0]\n"
            "def kernels(): return ['sha256:portable']\n"
            "def search(header, target, start, count): now_ns[0] += 10_000 + 100 * count\n"
            "def search_rolling(header, versions, target, start, count):\n"
            f"    now_ns[0] += {setup_ns} + {rolling_ns} * len(versions) * count"
        )
    monkeypatch.setattr(builds, "ROUNDS", 8)

    outcome = builds.compare_builds(builds.Build("this", this.python), builds.Build("other", other.python), 0.05)

    assert [(each.benchmark, each.verdict, each.ratio) for each, *_ in outcome.judgements] == [
        ("mining", "same", 1.0),
        (VERSION_ROLLING, "faster", 1.05),
    ]


def test_each_round_loads_a_new_copy_of_the_c_core(other: OtherBuild, tmp_path: Path, monkeypatch) -> None:
    log, temporary = tmp_path / "cores", tmp_path / "temporary"
    other.change(f"import sys\nprint(sys.modules['pychain.native._core'].__file__, file=open({str(log)!r}, 'a'))")
    temporary.mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(temporary))

    builds.compare_builds(builds.this_build(), builds.Build("other", other.python), 0.002)

    cores = [*map(Path, log.read_text().splitlines())]
    assert len(set(cores)) == len(cores) == 8, "even a very short run has enough rounds for an interval"
    assert all(core.is_relative_to(temporary) for core in cores)
    assert list(temporary.iterdir()) == []


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ("raise ImportError('no module named cffi')", "does not start: ImportError: no module named cffi"),
        ("def kernels(): return ['python']", "fails its self-test"),
        ("print('hello')", "it prints 'hello'"),
        ("input('Password:')", "it prints 'Password:'"),
        ("def search_rolling(*_): raise ValueError('bad range')", "fails with sha256:"),
        ("import os\ndef search(*_): os.kill(os.getpid(), 9)", "signal 9 has ended it"),
    ],
)
def test_failing_build_gets_one_message(shell: Shell, other: OtherBuild, change: str, expected: str) -> None:
    other.change(change)

    message = shell.fails(EXIT_USAGE, "bench", "--against", other.python)

    assert f"--against {other.python}" in message
    assert expected in message


@pytest.mark.parametrize("first", ["pass", "os.close(1)"])
def test_hanging_build_is_ended(shell: Shell, other: OtherBuild, monkeypatch: pytest.MonkeyPatch, first: str) -> None:
    other.change(f"import os, time; {first}; time.sleep(600)")
    monkeypatch.setattr(builds, "ANSWER_TIMEOUT_S", 0.1 if first == "pass" else 1)
    children = psutil.Process().children()

    assert "has not answered" in shell.fails(EXIT_USAGE, "bench", "--against", other.python)
    assert set(psutil.Process().children()) <= set(children)


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP], ids=lambda number: number.name)
def test_signal_leaves_no_copies(other: OtherBuild, tmp_path: Path, number: signal.Signals) -> None:
    if signal.getsignal(number) == signal.SIG_IGN:
        pytest.skip("the command would ignore the signal too")
    other.change(f"import os; os.kill(os.getppid(), {number}); input()")
    temporary = tmp_path / "temporary"
    temporary.mkdir()
    command = [sys.executable, "-m", "pychain", "bench", "--against", other.python]

    done = subprocess.run(command, env=os.environ | {"TMPDIR": str(temporary)}, capture_output=True, check=False)

    assert done.returncode != 0
    assert list(temporary.iterdir()) == []


def test_other_clone_that_was_not_rebuilt_is_refused(shell: Shell, other: OtherBuild) -> None:
    package = Path(pychain.__file__).resolve().parent
    for name in ("base", "system"):
        shutil.copytree(package / name, other.package / name)
    if not (package.parent / "csrc").is_dir():
        pytest.skip("needs a clone")
    sources = shutil.copytree(package.parent / "csrc", other.package.parent / "csrc")
    (sources / "sha256" / "search.c").write_text("/* edited */")

    assert "built from other sources" in shell.fails(EXIT_USAGE, "bench", "--against", other.python)


def test_incomplete_installation_gets_one_message(shell: Shell, other: OtherBuild) -> None:
    next(other.package.glob("native/_core*.so")).unlink()
    assert "the C core is not built" in shell.fails(EXIT_USAGE, "bench", "--against", other.python)

    shutil.rmtree(other.package)
    (other.package.parent / "libraries.pth").unlink()
    assert "pychain is not installed" in shell.fails(EXIT_USAGE, "bench", "--against", other.python)

    Path(other.python).unlink()
    assert "No such file" in shell.fails(EXIT_USAGE, "bench", "--against", other.python)


@pytest.mark.parametrize("more", [["hashing"], ["--miner", "mine.py:search"], ["--plot", "rates.png"]], ids=str)
def test_against_refuses_other_measurements(shell: Shell, more: list[str]) -> None:
    assert "only the mining kernels" in shell.fails(EXIT_USAGE, "bench", "--against", sys.executable, *more)


def test_program_of_the_other_build_has_the_syntax_of_python_3_11() -> None:
    assert ast.parse(Path(turns.__file__).read_text("utf-8"), feature_version=(3, 11)).body


def test_environment_in_place_of_its_python_is_named_as_a_directory(shell: Shell, tmp_path: Path) -> None:
    assert "it is a directory; give its bin/python" in shell.fails(EXIT_USAGE, "bench", "--against", str(tmp_path))
