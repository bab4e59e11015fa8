"""A new Python must not give applications and plugins a clock or randomness that nobody has looked at."""

import importlib
import sys
import tomllib
from pathlib import Path

import pytest

from pychain.base.errors import ImpureError
from pychain.system.plugins import purity

KNOWN = tomllib.loads(Path(__file__).with_name("guarded_names.toml").read_text())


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
