"""docs/reference/promises.md is kept: nothing public is gone or changed."""

import ast
import inspect
import json
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from importlib import import_module
from pathlib import Path

import pytest

from pychain.cli.main import cli
from pychain.client import Client
from pychain.testing import plugin
from tests.support.environment import IMPORTED_BY_THE_ROOT
from tests.surface import (
    HELP_BROKEN,
    HELP_NEW,
    INTERNAL,
    PUBLIC_PACKAGES,
    Surface,
    broken,
    changes_calls,
    recorded,
    report,
    surface,
    unrecorded,
    updated,
    with_line,
)

ROOT = Path(__file__).parents[2]
PAGE = (ROOT / "docs" / "reference" / "promises.md").read_text("utf-8")
PUBLIC = {name for name, facts in recorded().items() if facts != INTERNAL}


@pytest.fixture(scope="module")
def current() -> Surface:
    return surface()


def test_nothing_public_is_gone_or_changed(current: Surface) -> None:
    found = broken(recorded(), current)
    assert not found, f"\n{report(found, HELP_BROKEN)}"


def test_everything_new_is_recorded_or_internal(current: Surface) -> None:
    found = unrecorded(recorded(), current)
    assert not found, f"\n{report(found, HELP_NEW)}"


@pytest.mark.parametrize("name", ["pychain.client.retry", "pychain.client.Client.retry", "pytest fixture retry"])
def test_new_python_name_is_internal_until_it_is_named(name: str) -> None:
    before: Surface = {"pychain.client.Client": []}
    now = {**before, name: ["async"], "pychain retry": ["takes --json"]}

    record = updated(before, now)
    assert record == {**now, name: INTERNAL}
    assert updated(record, now) == record

    assert updated(record, now, public=[name]) == now
    assert updated(now, now) == now


def test_public_class_has_only_the_members_that_are_named() -> None:
    cls, named, other = "pychain.client.Retry", "pychain.client.Retry.run", "pychain.client.Retry.count"
    now: Surface = {cls: [], named: ["async"], other: ["attribute"]}
    assert updated({}, now, public=[cls, named]) == {**now, other: INTERNAL}
    with pytest.raises(ValueError, match="member of an internal class"):
        updated({}, now, public=[named])


def test_parameter_with_an_underscore_is_not_promised(current: Surface) -> None:
    assert not [fact for facts in current.values() for fact in facts if re.match(r"(\d+ )?_\w+: ", fact)]


def test_promises_page_lists_the_public_packages() -> None:
    listed = re.findall(r"^\| `pychain\.(\w+)` \|", PAGE, re.MULTILINE)
    assert sorted(listed) == sorted(PUBLIC_PACKAGES)


def test_record_has_the_promised_items_outside_the_public_packages() -> None:
    promised = {f"pychain.ledger.Ledger.{name}" for name in ("submit", "turn", "take", "wants_turn", "tip")}
    promised |= {"pychain.native.sha256d", "pytest fixture pychain_network", "chain spec upgrades.shared_accounts"}
    assert promised - PUBLIC == set()


def test_surface_check_detects_new_members_and_ignores_help_texts(
    current: Surface, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Client, "retry", lambda self: None, raising=False)
    monkeypatch.setattr(Client, "RETRIES", 3, raising=False)
    monkeypatch.setattr(cli, "help", "Other words.")
    monkeypatch.setattr(cli.params[0], "help", "Other words.")
    later = surface()
    internal_member, public_member = "pychain.client.Client.RETRIES", "pychain.client.Client.retry"
    assert not broken(current, later)
    assert list(unrecorded(current, later)) == [internal_member, public_member]
    record = updated(current, later, public=[public_member])
    assert not unrecorded(record, later)
    # Going back to `current` removes both members, and only the public one breaks a promise.
    assert list(broken(record, current)) == [public_member]
    assert updated(record, later) == record


@pytest.mark.parametrize("name", ["Client.call", "pychain.client.Unknown", "pychain node"])
def test_only_exported_python_names_can_be_made_public(current: Surface, name: str) -> None:
    with pytest.raises(ValueError, match="is not exported"):
        updated(current, current, public=[name])


def test_additions_are_compatible_but_changed_defaults_or_types_are_not() -> None:
    before = {"flag": ["integer", "default 3"], "call": ["1 count: int = 1"]}
    more = {**before, "call": ["1 count: int = 1", "2 before: str = ''"], "new": []}
    assert not broken(before, more)
    assert list(unrecorded(before, more)) == ["call", "new"]
    for changed in (
        {"call": before["call"]},
        {**before, "flag": ["integer", "default 4"]},
        {**before, "flag": ["text", "default 3"]},
        {**before, "call": ["1 count: int = 1", "needs 2 before: str"]},
    ):
        assert len(broken(before, changed)) == 1


def test_required_argument_may_get_another_type_but_no_other_name_or_position() -> None:
    def is_refused(*facts: str) -> bool:
        return changes_calls(broken({"call": ["needs 1 to: str"]}, {"call": facts})["call"])

    assert not is_refused("needs 1 to: str | Key")
    assert is_refused("needs 1 address: str")
    assert is_refused("needs 2 to: str")
    assert is_refused("needs 1 to: str | Key", "needs 2 fee: int")


@pytest.mark.parametrize(
    ("before", "after"),
    [
        pytest.param("", "### Changed\n\n- New.\n\n", id="missing"),
        pytest.param("## [Unreleased]\n\n", "### Changed\n\n- New.\n\n", id="empty"),
        pytest.param("## [Unreleased]\n", "### Changed\n\n- New.\n\n", id="no-blank-line"),
        pytest.param("## [Unreleased]\n\n### Changed\n\n- One.\n\n", "### Changed\n\n- New.\n- One.\n\n", id="entries"),
        pytest.param(
            "## [Unreleased]\n\nSummary.\n\n### Before you upgrade\n\n- Step.\n\n",
            "Summary.\n\n### Before you upgrade\n\n- Step.\n\n### Changed\n\n- New.\n\n",
            id="summary-and-steps-stay-first",
        ),
    ],
)
def test_changelog_line_goes_under_unreleased(before: str, after: str) -> None:
    intro = "# Changelog\n\nIntro.\n\n"
    released = "## [0.2.0] - 2026-12-24\n\n### Changed\n\n- Old.\n\n## [0.1.0] - 2026-11-21\n\nFirst.\n"
    assert with_line(intro + before + released, "New.") == f"{intro}## [Unreleased]\n\n{after}{released}"


def public_callables() -> Iterator[object]:
    """Yields the public functions, classes and methods, and what pytest inspects when it loads the plugin."""
    public = {name for name, facts in recorded().items() if name.startswith("pychain.") and facts != INTERNAL}
    for name in public:
        owner, _, last = name.rpartition(".")
        if owner in public:
            module, _, class_name = owner.rpartition(".")
            member = getattr(getattr(import_module(module), class_name), last, None)
            yield getattr(member, "fget", member)
        else:
            yield getattr(import_module(owner), last)
    yield from (value for name, value in vars(plugin).items() if name.lstrip("_").startswith(("pytest_", "pychain_")))


def test_public_signatures_can_be_inspected() -> None:
    """Decorators and frameworks call `inspect.signature`, which evaluates the annotations that are not quoted."""
    unresolved = []
    for each in filter(callable, public_callables()):
        try:
            with suppress(ValueError):  # a class whose constructor is written in C
                inspect.signature(each)
        except NameError as error:
            unresolved.append(f"{each.__qualname__}: {error}")

    assert not unresolved


@pytest.mark.parametrize("package_name", PUBLIC_PACKAGES)
def test_lazy_exports_match_the_names_for_type_checkers(package_name: str) -> None:
    package = import_module(f"pychain.{package_name}")
    (seen,) = [
        node for node in ast.parse(Path(str(package.__file__)).read_text("utf-8")).body if isinstance(node, ast.If)
    ]
    shown = {each.name: node.module for node in seen.body if isinstance(node, ast.ImportFrom) for each in node.names}
    assert sorted(package.__all__) == sorted(shown)
    assert {"__all__", *package.__all__} <= set(dir(package))
    assert all(each.asname == each.name for node in seen.body for each in node.names), "mypy needs `Name as Name`"
    starred: dict[str, object] = {}
    exec(f"from {package.__name__} import *", starred)
    assert starred.keys() - {"__builtins__"} == shown.keys()
    for name, module in shown.items():
        assert getattr(package, name) is getattr(import_module(str(module)), name)
    with pytest.raises(AttributeError, match="has no attribute 'nothing'"):
        _ = package.nothing


def test_public_packages_import_their_modules_lazily() -> None:
    program = f"import sys; import {', '.join(f'pychain.{package_name}' for package_name in PUBLIC_PACKAGES)}; "
    program += "import json; print(json.dumps([name for name in sys.modules if name.startswith('pychain.')]))"
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True, timeout=60)
    packages = [f"pychain.{package_name}" for package_name in PUBLIC_PACKAGES]
    assert json.loads(done.stdout) == [*IMPORTED_BY_THE_ROOT, *packages]


def imports_shown() -> Iterator[tuple[str, str, str]]:
    """Document, module and name of each import from pychain in README, documents and examples."""
    files = [ROOT / "README.md", *(ROOT / "docs").rglob("*.md"), *(ROOT / "examples").rglob("*.py")]
    files += (ROOT / "examples").rglob("*.ipynb")
    for path in files:
        text = path.read_text("utf-8")
        for module, several, one in re.findall(r"from (pychain[\w.]*) import (?:\(([^)]*)\)|([\w, ]+))", text):
            for name in re.findall(r"\w+", several or one):
                yield path.name, module, name


def test_documents_and_examples_import_what_is_promised() -> None:
    promised = PUBLIC | {f"pychain.{package_name}" for package_name in (*PUBLIC_PACKAGES, "native")}
    shown = list(imports_shown())
    assert len(shown) > 100
    assert [(file, module, name) for file, module, name in shown if f"{module}.{name}" not in promised] == []


@pytest.mark.wide
@pytest.mark.parametrize("package", ["client", "devnet", "node", "sim", "testing", "wallet"])
def test_modules_of_a_package_are_its_attributes(package: str) -> None:
    """A program that imports only a package can still reach its modules as attributes."""
    code = f"""
import pkgutil, sys, pychain.{package} as package
assert len([name for name in sys.modules if name.startswith(package.__name__)]) < 3, "nothing is loaded yet"
names = [each.name for each in pkgutil.iter_modules(package.__path__) if each.name != "plugin"]
assert names
assert [name for name in names if not hasattr(package, name)] == []
assert not hasattr(package, "nothing_of_this_name")
"""
    subprocess.run([sys.executable, "-c", code], check=True)
