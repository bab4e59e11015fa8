"""The guards against clocks and randomness. Neither a new Python nor a change of ours may alter them unnoticed."""

import ast
import hashlib
import importlib
import random
import sys
import tomllib
from pathlib import Path

import pytest

from pychain.base.errors import ImpureError
from pychain.extras.apps import faults, loader
from pychain.extras.apps.sqlite_storage import RULES_VERSION
from pychain.system.plugins import purity, settings

KNOWN = tomllib.loads(Path(__file__).with_name("guarded_names.toml").read_text())
GUARDS = (purity, settings, loader, faults)
"""The modules that decide what an application's code may do, and in which settings."""
GUARDS_OF_RULES = {3: "ca568a9be5b5ac1c"}
"""The digest of those modules' code under today's RULES_VERSION."""


def read_code(module):
    """Returns the code of a module without its comments, docstrings and layout."""

    class RemoveDocstrings(ast.NodeTransformer):
        def visit_Expr(self, node):
            return None if isinstance(node.value, ast.Constant) else node

    return ast.unparse(RemoveDocstrings().visit(ast.parse(Path(module.__file__).read_text("utf-8"))))


def test_changed_guard_has_a_new_rules_version():
    digest = hashlib.sha256("\n".join(map(read_code, GUARDS)).encode()).hexdigest()[:16]
    assert {RULES_VERSION: digest} == GUARDS_OF_RULES, (
        "a guard's code has changed. Increase RULES_VERSION, unless no call can get another result or the number is "
        "not released yet. Then record the number and the digest here. See docs/internals/releases.md"
    )


@pytest.mark.linux("the functions of os and time that the list has")
@pytest.mark.parametrize("name", purity._PURE)
def test_guarded_module_has_no_unknown_function(name):
    public = {each for each, value in vars(importlib.import_module(name)).items() if callable(value) and each[0] != "_"}
    new = public.difference(KNOWN[name].split())
    assert not new, "guard each that reads a clock or randomness in purity.py, and add all to guarded_names.toml"


@pytest.mark.parametrize(
    "source",
    [
        *(f"import uuid\nuuid.uuid{version}()" for version in (1, 4, 6, 7, 8)),
        *(f"import uuid\nuuid.uuid8({blocks})" for blocks in ("1, 2", "b=2, c=3", "1, None, 3")),
        "import random\nrandom.Random(1).seed()",
        '__lazy_modules__ = ["datetime"]\nfrom datetime import datetime\ndatetime.now()',
        *(
            ["lazy from time import time\ntime()", "lazy import os\nos.urandom(1)"]
            if sys.version_info >= (3, 15)
            else []
        ),
    ],
)
def test_clock_and_randomness_are_refused(source):
    with pytest.raises(ImpureError):
        exec(source, {"__builtins__": purity.builtins_of_plugins(), "__name__": "plugin"})


@pytest.mark.parametrize("call", ["uuid.uuid8(0, 2, 3)", "uuid.uuid8(0, c=3, b=2)"])
def test_uuid8_works_with_all_its_blocks(call):
    names = {"__builtins__": purity.builtins_of_plugins(), "__name__": "plugin"}

    exec(f"import uuid\nresult = {call}", names)

    assert str(names["result"]) == "00000000-0000-8002-8000-000000000003"


def test_subclass_of_random_may_seed_itself_after_its_base_class_is_initialised():
    names = {"__builtins__": purity.builtins_of_plugins(), "__name__": "plugin"}
    source = """
import random
class Dice(random.Random):
    def __init__(self, seed):
        super().__init__()
        self.seed(seed)
result = Dice(7).random()
"""

    exec(source, names)

    assert names["result"] == random.Random(7).random()
