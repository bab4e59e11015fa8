"""Tests of building and loading the core: without a compiler, the Python fallback, and kernels forced by name."""

import os
import re
import runpy
import shlex
import shutil
import subprocess
import sys
import sysconfig
from functools import cache
from pathlib import Path

import pytest

from pychain import native
from pychain.native import reference
from tests.daemon.process import Daemon
from tests.support.programs import find_compiler, run_checked

from .kernels import KERNELS, SHA256_KERNELS

ROOT = Path(__file__).resolve().parents[2]
TIMEOUT_S = 240
COMPILER = find_compiler()
HIDE_CORE = "import sys; sys.modules['pychain.native._core'] = None\n"


def run_python(code: str, cwd: Path = ROOT, **environment: str) -> subprocess.CompletedProcess[str]:
    env = {**os.environ, "PYTHONPATH": str(cwd), **environment}
    command = [sys.executable, "-c", code]
    return subprocess.run(command, cwd=cwd, env=env, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)


@cache
def has_compiler() -> bool:
    """Returns whether the compiler that a build would use exists, and supports C23."""
    command = shlex.split(os.environ.get("CC") or sysconfig.get_config_var("CC") or "cc")
    return bool(runpy.run_path(str(ROOT / "csrc" / "tools" / "c23.py"))["is_supported"](command))


def test_core_is_compiled_if_a_compiler_exists() -> None:
    assert native.compiled is has_compiler(), native.fallback_reason
    assert (native.fallback_reason is None) is native.compiled


def test_kernels_have_prefixed_names_and_one_is_in_use() -> None:
    assert all(name.startswith(("sha256:", "ed25519:")) for name in native.kernels())
    assert len(set(native.kernels())) == len(native.kernels())
    in_use, _, rolling = native.kernel.split(",")[0].partition("+")
    assert in_use in native.kernels()
    assert not rolling or f"sha256:{rolling}" in native.kernels()


def test_unknown_attribute_raises_attribute_error() -> None:
    with pytest.raises(AttributeError, match="no attribute 'kernal'"):
        getattr(native, "kern" + "al")


@pytest.mark.wide
@pytest.mark.parametrize("name", [*KERNELS, "sha256:python", "ed25519:libsodium"])
def test_environment_variable_forces_a_kernel(name: str) -> None:
    done = run_python("from pychain import native; print(native.kernel)", PYCHAIN_KERNEL=f" {name} ,")
    assert name in done.stdout.strip().split(","), done.stderr


def test_search_and_rolling_kernels_can_be_forced_together() -> None:
    code = "from pychain import native; native.use(native.kernel.split(',')[0]); print(native.kernel)"
    one, other = SHA256_KERNELS[0], SHA256_KERNELS[-1]
    both = f"{one}+{other.removeprefix('sha256:')}"
    done = run_python(code, PYCHAIN_KERNEL=both)
    assert done.stdout.strip().split(",")[0] == (both if other != one else one), done.stderr


def test_unknown_kernel_in_the_environment_gives_a_clear_error() -> None:
    code = "from pychain import native"
    done = run_python(code, PYCHAIN_KERNEL=f"{native.kernels()[0]},sha256:abacus")
    assert done.returncode == 1
    last = done.stderr.strip().splitlines()[-1]
    assert "KernelError: PYCHAIN_KERNEL: kernel 'sha256:abacus' is not available on this machine, which has" in last
    assert last.endswith("unset the variable")


@pytest.mark.parametrize(
    "arguments",
    [
        ["version"],
        *(pytest.param(each, marks=pytest.mark.wide) for each in (["node"], ["doctor", "--json"], ["bench"])),
    ],
    ids=" ".join,
)
def test_command_reports_an_unknown_kernel_in_one_line(arguments: list[str], tmp_path: Path) -> None:
    code = f"import sys; from pychain.cli import begin; sys.argv[1:] = {arguments}; begin()"
    done = run_python(code, PYCHAIN_KERNEL="python", PYCHAIN_DATADIR=str(tmp_path))
    (line,) = done.stderr.splitlines()
    assert (done.returncode, done.stdout) == (2, "")
    assert all(name in line for name in ("PYCHAIN_KERNEL", "'python'", *KERNELS, "sha256:python", "ed25519:libsodium"))


@pytest.mark.wide
def test_command_that_hashes_nothing_ignores_an_unknown_kernel(tmp_path: Path) -> None:
    code = "import sys; from pychain.cli import begin; sys.argv[1:] = ['status', '--network', 'dev']; begin()"
    with Daemon(tmp_path, network="dev").wait_ready():
        done = run_python(code, PYCHAIN_KERNEL="sha256:abacus", PYCHAIN_DATADIR=str(tmp_path))
    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.wide
def test_python_kernel_is_accepted_if_the_core_is_missing() -> None:
    done = run_python(HIDE_CORE + "import pychain.mining.threads", PYCHAIN_KERNEL="sha256:python")
    assert done.returncode == 0, done.stderr


def test_reference_is_used_if_the_core_is_missing() -> None:
    code = (
        HIDE_CORE + "from pychain import native\n"
        "print(native.compiled, native.kernel, native.kernels(), native.sha256d(b'abc').hex(), native.cpu().compiler)\n"
        "print(native.fallback_reason)"
    )
    done = run_python(code)
    state, reason = done.stdout.splitlines()
    assert state == f"False sha256:reference ['sha256:reference'] {reference.sha256d(b'abc').hex()} none", done.stderr
    assert reason.startswith("the C core is not available (")
    assert "), so hashing runs in pure Python, far slower" in reason
    assert ("unbuilt source tree" in reason) is (Path(native.__path__[0]).resolve().parents[1] / "csrc").is_dir()


def install_copy(folder: Path, compiler: str, *options: str) -> subprocess.CompletedProcess[str]:
    """Copies the project to `folder`/source, and lets pip install it in `folder`/target."""
    source = folder / "source"
    source.mkdir()
    for name in ("csrc", "docs", "pychain"):
        shutil.copytree(ROOT / name, source / name, ignore=shutil.ignore_patterns("*.so", "__pycache__"))
    for path in ROOT.iterdir():
        if path.is_file():
            shutil.copy(path, source)
    quick = ("--no-deps", "--no-build-isolation", "--no-index", "--no-compile")
    install = (sys.executable, "-m", "pip", "install", *quick, "--target", str(folder / "target"), *options, ".")
    env = {**os.environ, "CC": compiler}
    return subprocess.run(install, cwd=source, env=env, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)


@pytest.mark.wide
@pytest.mark.parametrize("compiler", ["false", "no-such-compiler"])
def test_build_without_a_compiler_succeeds_and_falls_back(tmp_path: Path, compiler: str) -> None:
    target = tmp_path / "target"
    done = install_copy(tmp_path, compiler)
    assert done.returncode == 0, done.stdout + done.stderr
    assert not list(target.rglob("*.so"))
    answer = run_python("from pychain import native; print(native.compiled, native.__file__, sep='\\n')", cwd=target)
    assert answer.stdout.splitlines() == ["False", str(target / "pychain" / "native" / "__init__.py")], answer.stderr


OLD_COMPILER = """#!/bin/sh
# This accepts any source, unless the pattern matches the arguments or the source.
for source; do :; done
case "$* $(cat "$source" 2>/dev/null)" in
*--version*) printf 'oldcc 1.2.3\\nCopyright\\n' ;;
*{pattern}*) echo "error: unknown word" >&2 && exit 1 ;;
esac
"""


def assert_refused(done: subprocess.CompletedProcess[str], version: str) -> None:
    """Asserts that pip has failed with one message about the compiler's version, and without the compiler's errors."""
    output = done.stdout + done.stderr
    assert done.returncode == 1, output
    (message,) = [line for line in output.splitlines() if "C23" in line]
    assert all(part in message for part in ("GCC 14", "clang 19", "Apple clang 17", version, "CC=false")), message
    assert not re.search("Traceback|error: (unknown|unrecognized)", output), output


@pytest.mark.wide
@pytest.mark.parametrize("options", [(), ("-e",)], ids=["wheel", "editable"])
@pytest.mark.parametrize("unknown", ["-std=c23", "constexpr"], ids=["like GCC 13", "like clang 18"])
def test_old_compiler_fails_the_installation(tmp_path: Path, unknown: str, options: tuple[str, ...]) -> None:
    compiler = tmp_path / "oldcc"
    compiler.write_text(OLD_COMPILER.format(pattern=unknown))
    compiler.chmod(0o755)

    assert_refused(install_copy(tmp_path, str(compiler), *options), "oldcc 1.2.3")


@pytest.mark.wide
@pytest.mark.skipif(not shutil.which("gcc-12"), reason="no GCC 12 here: only imitations of an old compiler were tested")
def test_gcc_12_fails_the_installation(tmp_path: Path) -> None:
    assert_refused(install_copy(tmp_path, "gcc-12", "-e"), " 12.")


SETUP = """
import sys
sys.path.insert(0, sys.argv.pop(1))
from building import BuildCore
from setuptools import Extension, setup
names = [f"part{number}" for number in range(6)]
core = Extension("small", ["small.c", *(f"{name}.c" for name in names)], optional=True)
setup(name="small", cmdclass={"build_ext": BuildCore}, ext_modules=[core])
"""
"""A setup.py that builds a small module with the project's build command."""


@pytest.fixture
def build_command(tmp_path: Path) -> list[str]:
    """Writes the small module's sources into `tmp_path`, and returns the command that builds it."""
    (tmp_path / "setup.py").write_text(SETUP)
    module = 'static PyModuleDef small = {PyModuleDef_HEAD_INIT, "small"};'
    start = "PyMODINIT_FUNC PyInit_small(void) { part0(); return PyModule_Create(&small); }"
    (tmp_path / "small.c").write_text(f"#include <Python.h>\nvoid part0(void);\n{module}\n{start}\n")
    for number in range(6):
        (tmp_path / f"part{number}.c").write_text(f"void part{number}(void) {{}}\n")
    return [sys.executable, "setup.py", str(ROOT / "csrc" / "tools"), "build_ext", "--inplace", "--force"]


@pytest.mark.wide
@pytest.mark.skipif(not has_compiler(), reason="no C compiler here: nothing was built")
def test_build_fails_if_the_module_cannot_be_loaded(tmp_path: Path, build_command: list[str]) -> None:
    """The linker accepts an undefined symbol, because Python's own symbols are resolved only at load time."""
    (tmp_path / "part0.c").write_text("")
    done = subprocess.run(build_command, cwd=tmp_path, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert done.returncode == 1
    last = done.stderr.strip().splitlines()[-1]
    assert last.startswith("the C core was built, but cannot be loaded: ")
    assert "part0" in last


@pytest.mark.wide
@pytest.mark.skipif(not has_compiler(), reason="no C compiler here: nothing was built")
@pytest.mark.parametrize(
    ("source", "variables", "expected"),
    [
        ("#error a mistake", {}, "a mistake"),
        ("#include <absent.h>", {}, "absent.h"),
        ("", {"CFLAGS": "--no-such-flag"}, "error: un.*--no-such-flag"),
        ("", {"LDFLAGS": "-labsent"}, "cannot find -labsent|not found"),
    ],
)
def test_first_build_fails_with_the_compilers_error(
    tmp_path: Path, build_command: list[str], source: str, variables: dict[str, str], expected: str
) -> None:
    (tmp_path / "part1.c").write_text(f"{source}\n")
    env = os.environ | variables

    done = subprocess.run(build_command, cwd=tmp_path, env=env, capture_output=True, text=True, check=False)

    *errors, last = done.stderr.splitlines()
    assert (done.returncode, "CC=false" in last) == (1, True), done.stderr
    assert any(re.search(expected, line) for line in errors), done.stderr


@pytest.mark.wide
@pytest.mark.skipif(not COMPILER, reason="no C compiler here: nothing was built")
@pytest.mark.parametrize("options", [(), ("-e",)], ids=["wheel", "editable"])
def test_pip_shows_why_the_core_does_not_compile(tmp_path: Path, options: tuple[str, ...]) -> None:
    (tmp_path / "broken.h").write_text("#error a mistake\n")

    done = install_copy(tmp_path, f"{COMPILER} -include {tmp_path / 'broken.h'}", *options)

    assert done.returncode == 1
    assert "#error a mistake" in done.stdout + done.stderr


@pytest.mark.wide
@pytest.mark.skipif(not has_compiler(), reason="no C compiler here: nothing was built")
def test_build_needs_no_ctypes(tmp_path: Path, build_command: list[str]) -> None:
    (tmp_path / "setup.py").write_text(f"import sys; sys.modules['_ctypes'] = None\n{SETUP}")
    run_checked(build_command, tmp_path)
    assert run_python("import small", cwd=tmp_path).returncode == 0


@pytest.mark.wide
@pytest.mark.skipif(not has_compiler(), reason="no C compiler here: nothing was built")
def test_concurrent_builds_wait_for_each_other(tmp_path: Path, build_command: list[str]) -> None:
    builds = [subprocess.Popen(build_command, cwd=tmp_path, stdout=subprocess.DEVNULL) for _ in range(4)]
    assert [build.wait(TIMEOUT_S) for build in builds] == [0] * 4
    assert run_python("import small", cwd=tmp_path).returncode == 0


@pytest.mark.wide
@pytest.mark.skipif(not has_compiler(), reason="no C compiler here: nothing was built")
def test_rebuild_compiles_exactly_what_an_edit_affects(tmp_path: Path, build_command: list[str]) -> None:
    def build(*more: str, **environment: str) -> subprocess.CompletedProcess[str]:
        command = [word for word in (*build_command, *more) if word != "--force"]
        env = os.environ | environment
        return subprocess.run(command, cwd=tmp_path, env=env, capture_output=True, text=True, check=False)

    def compiled(*more: str, **environment: str) -> list[str]:
        return sorted(re.findall(r" -c (\w+)\.c ", build(*more, **environment).stdout))

    def read_answer() -> str:
        return run_python("import ctypes, small; print(ctypes.CDLL(small.__file__).answer())", cwd=tmp_path).stdout

    def write_header(text: str) -> None:
        (tmp_path / "inner.inc").write_text(text)
        os.utime(tmp_path / "inner.inc", (0, 0))  # a file's time must decide nothing

    (tmp_path / "part1.c").write_text('#include "outer.h"\nint answer(void) { return ANSWER; }\n')
    (tmp_path / "outer.h").write_text('#define INNER "inner.inc"\n#include INNER\n')
    write_header("#define ANSWER 1\n")
    assert (len(compiled()), read_answer()) == (7, "1\n")

    write_header("#define ANSWER 2\n")
    assert (compiled(), read_answer()) == (["part1"], "2\n")
    write_header("#define ANSWER 1\n")
    assert (compiled(), read_answer()) == ([], "1\n")
    assert compiled("--include-dirs=unused") == []
    assert len(compiled(CFLAGS="-fno-inline")) == 7

    upgraded = tmp_path / "compiler"
    upgraded.write_text(f'#!/bin/sh\ncase "$*" in *--version) echo "$RELEASE" ;; *) exec "{COMPILER}" "$@" ;; esac\n')
    upgraded.chmod(0o755)
    assert [len(compiled(CC=str(upgraded), RELEASE=release)) for release in "112"] == [7, 0, 7]

    # An edit that does not compile or link must not pass for a successful rebuild.
    write_header("#define ANSWER }\n")
    failed = build()
    assert failed.returncode == 1
    assert re.search("inner.inc:1:.* error", failed.stderr)
    write_header("#define ANSWER 1\n")
    shutil.copy(tmp_path / "part1.c", tmp_path / "part2.c")  # a second definition of the function
    failed = build()
    assert failed.returncode == 1
    assert re.search("multiple definition|duplicate symbol", failed.stderr)


UNIVERSAL_COMPILER = f"""#!/bin/sh
# Like Apple's clang, this refuses -E with two architectures. Each architecture becomes a macro.
case "$*" in *-arch*-arch*" -E"*) exit 1 ;; esac
for word; do
    shift
    case $word in
    -arch) ;;
    arm64 | x86_64) set -- "$@" "-DFOR_$word" ;;
    *) set -- "$@" "$word" ;;
    esac
done
exec "{COMPILER}" "$@"
"""


@pytest.mark.wide
@pytest.mark.skipif(not has_compiler(), reason="no C compiler here: nothing was built")
def test_universal_build_reuses_objects_until_either_kernel_changes(tmp_path: Path, build_command: list[str]) -> None:
    (tmp_path / "clang").write_text(UNIVERSAL_COMPILER)
    (tmp_path / "clang").chmod(0o755)
    env = os.environ | {"CC": str(tmp_path / "clang"), "CFLAGS": "-arch arm64 -arch x86_64"}

    def compiled(arm: int, intel: int) -> list[str]:
        kernels = f"#ifndef FOR_x86_64\nint arm = {arm};\n#endif\n#ifndef FOR_arm64\nint intel = {intel};\n#endif\n"
        (tmp_path / "part1.c").write_text(kernels)
        output = subprocess.check_output(build_command, cwd=tmp_path, env=env, text=True, timeout=TIMEOUT_S)
        return re.findall(r" -c (\w+)\.c ", output)

    assert len(compiled(arm=1, intel=1)) == 7
    assert compiled(arm=1, intel=1) == []
    assert compiled(arm=2, intel=1) == ["part1"]
    assert compiled(arm=2, intel=2) == ["part1"]


@pytest.mark.wide
@pytest.mark.skipif(not COMPILER, reason="no C compiler here: nothing was built")
@pytest.mark.parametrize("flag", ["-ffast-math", "-Ofast", "-funsafe-math-optimizations"])
def test_user_flags_change_the_arithmetic_of_neither_core_nor_process(tmp_path: Path, flag: str) -> None:
    """setuptools passes CFLAGS to the compiler and to the linker, before the core's own flags."""
    build = runpy.run_path(str(ROOT / "csrc" / "tools" / "build_native.py"))
    (tmp_path / "small.c").write_text("int nearest_even(int x) { return (x + 0x3p52) - 0x3p52; }\n")
    run_checked([str(COMPILER), flag, "-fPIC", "-c", "small.c", *build["COMPILE_FLAGS"]], tmp_path)
    run_checked([str(COMPILER), flag, "-shared", "small.o", "-o", "small.so", *build["LINK_FLAGS"]], tmp_path)

    code = "import ctypes, sys; print(ctypes.CDLL('./small.so').nearest_even(3), sys.float_info.min / 2 > 0)"
    assert run_python(code, cwd=tmp_path).stdout == "4 True\n"


@pytest.mark.parametrize("name", [None, *SHA256_KERNELS])
def test_search_bound_is_positive_and_consistent(name: str | None) -> None:
    bound = native.search_bound(name)
    if bound is not None:
        assert min(bound.cycle_ns, bound.one_version, bound.versions) > 0
        assert bound.share(1e9 / bound.cycle_ns / bound.one_version, versions=False) == pytest.approx(1)
        assert bound.share(1e9 / bound.cycle_ns / bound.versions, versions=True) == pytest.approx(1)


def test_avx_and_sha_kernels_have_a_search_bound() -> None:
    bounded = {name for name in native.kernels() if native.search_bound(name) is not None}
    assert {name for name in SHA256_KERNELS if re.search("avx|shani", name)} <= bounded


def test_cpu_info_has_a_name_compiler_and_features() -> None:
    cpu = native.cpu()
    assert cpu.name
    assert cpu.compiler
    assert "\n" not in cpu.name + cpu.compiler
    assert all(feature and " " not in feature for feature in cpu.features)
