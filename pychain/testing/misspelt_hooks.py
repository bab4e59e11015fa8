"""Fails a test whose plugin has a hook that is surely misspelt.

A node only warns of a method that is named nearly like a hook, because it may be a helper. It is no helper if nothing
in its file can call it.
"""

import ast
import inspect
import re
from collections.abc import Iterable
from pathlib import Path

from pychain.p2p.subprotocol import Subprotocol, find_near_hooks
from pychain.testing.conditions import fail_unless_expected

_SHORTEST_PREFIX = len("on")


def check_hooks(protocols: Iterable[type[Subprotocol]]) -> None:
    """Raises RuntimeWarning for an unused method that is named nearly like a hook that its class lacks."""
    for protocol in protocols:
        for name, text in find_near_hooks(protocol):
            if _is_unused(protocol, name):
                fail_unless_expected(text)


def _is_unused(protocol: type[Subprotocol], name: str) -> bool:
    """Returns True if `name` is a method to which no file with the protocol's methods refers."""
    if not inspect.isfunction(getattr(protocol, name)):
        return False
    functions = [each for base in protocol.__mro__ if base is not Subprotocol for each in vars(base).values()]
    files = {inspect.getfile(inspect.unwrap(each)) for each in functions if inspect.isfunction(each)}
    try:
        trees = [ast.parse(Path(file).read_bytes()) for file in files if not file.startswith("<")]
    except OSError:  # for example, a base class from a zip file
        return False
    return not any(_may_refer_to(part, name) for tree in trees for part in ast.walk(tree))


def _may_refer_to(part: ast.AST, name: str) -> bool:
    match part:
        case ast.Attribute(attr=found) | ast.Name(id=found):
            return found == name
        case ast.FunctionDef(name=found, decorator_list=decorators):  # a decorator may register the method
            return found == name and bool(decorators)
        case ast.Constant(value=str(text)):  # as in `getattr(self, "on_" + kind)`
            prefix = re.split("[%{]", text)[0]
            return len(prefix) >= _SHORTEST_PREFIX and name.startswith(prefix)
        case _:
            return False
