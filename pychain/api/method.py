"""Methods: typed Python functions, each the single definition behind calls, `help` and the documentation.

A method is a function whose first parameter is the `Context`; the others are the call's parameters, with types that
msgspec can convert JSON to. The docstring's first line is the summary, the rest the description.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property, reduce
from operator import or_
from types import NoneType, UnionType
from typing import Any, TypeVar, Union, get_args, get_origin, get_type_hints

import msgspec

from pychain.api.errors import Code, RpcError
from pychain.api.settling import when_settled
from pychain.base.input import plainly
from pychain.base.text import did_you_mean

Function = TypeVar("Function", bound=Callable[..., Any])

REQUIRED: Any = inspect.Parameter.empty


class Parameter(msgspec.Struct, frozen=True):
    """One parameter. `default` is `REQUIRED` if there is none."""

    name: str
    type: Any
    default: Any

    @property
    def required(self) -> bool:
        return self.default is REQUIRED

    @property
    def has_null(self) -> bool:
        """Whether null is a value of its own, other than the default."""
        try:
            return self.default is not None and msgspec.convert(None, self.type) is None
        except msgspec.ValidationError:
            return False


@dataclass(frozen=True)
class Method:
    """A method as it is called and described. `errors`: those it raises itself, and when. `aliases`: other names of
    parameters, which Core has too. `waits`: it may take for ever. `in_query`: its parameters come as text, which
    cannot be null.

    Its function's types are read when they are first needed: a node starts sooner, and never calls most methods."""

    name: str
    group: str
    errors: Mapping[Code, str]
    example: tuple[Any, ...]
    aliases: Mapping[str, str]
    dev_only: bool
    waits: bool
    function: Callable[..., Any]
    in_query: bool = False

    @property
    def summary(self) -> str:
        return (inspect.getdoc(self.function) or "").partition("\n")[0]

    @property
    def description(self) -> str:
        return (inspect.getdoc(self.function) or "").partition("\n")[2].strip()

    @cached_property
    def parameters(self) -> tuple[Parameter, ...]:
        hints = get_type_hints(self.function, include_extras=True)
        _, *parameters = inspect.signature(self.function).parameters.values()  # the first is the context
        return tuple(Parameter(each.name, hints[each.name], each.default) for each in parameters)

    @cached_property
    def result(self) -> Any:
        return get_type_hints(self.function, include_extras=True)["return"]

    @cached_property
    def arguments(self) -> type[msgspec.Struct]:
        fields = []
        for each in self.parameters:
            given = each.type
            if self.in_query and get_origin(given) in (Union, UnionType):
                given = reduce(or_, [option for option in get_args(given) if option is not NoneType])
            fields.append((each.name, given) if each.required else (each.name, given, each.default))
        return msgspec.defstruct(f"{self.function.__name__}_arguments", fields, forbid_unknown_fields=True)

    def bind(self, params: Any) -> Sequence[Any]:
        """The function's arguments from a call's `params` (a list, an object, or None), converted and checked."""
        if params is None:
            if not self.parameters:
                return ()
            params = {}
        if isinstance(params, list):
            given = self._named(params)
        elif isinstance(params, dict):
            given = self._merged(params) if "args" in params else params
            if self.aliases:
                given = {self.aliases.get(name, name): value for name, value in given.items()}
        else:
            raise RpcError(Code.INVALID_REQUEST, "params is neither a list nor an object")
        if None in given.values():  # as in Core, null for an optional parameter means its default
            kept = [parameter.name for parameter in self.parameters if parameter.required or parameter.has_null]
            given = {name: value for name, value in given.items() if value is not None or name in kept}
        return self.convert(given) if given or self.parameters else ()

    def _named(self, values: list[Any]) -> dict[str, Any]:
        """Values by position, by name."""
        if len(values) > len(self.parameters):
            raise RpcError(Code.INVALID_PARAMS, f"too many parameters: {self.signature}")
        return dict(zip(self.arguments.__struct_fields__, values, strict=False))

    def _merged(self, params: dict[str, Any]) -> dict[str, Any]:
        """Named parameters, with the first ones by position in `args`, as `bitcoin-cli -named` sends them."""
        others = {name: value for name, value in params.items() if name != "args"}
        first = self._named(params["args"]) if isinstance(params["args"], list) else {"args": params["args"]}
        for name in first.keys() & others.keys():
            raise RpcError(Code.INVALID_PARAMETER, f"Parameter {name} specified twice both as positional and named")
        return first | others

    def convert(self, given: dict[str, Any], *, strict: bool = True) -> Sequence[Any]:
        """The arguments from values by name; unless `strict`, text may stand for numbers and booleans."""
        try:
            return msgspec.structs.astuple(msgspec.convert(given, self.arguments, strict=strict))
        except msgspec.ValidationError as error:
            raise self._refusal(given, str(error)) from None

    def _refusal(self, given: dict[str, Any], error: str) -> RpcError:
        """The error for a call's bad parameters."""
        names = [parameter.name for parameter in self.parameters]
        for parameter in self.parameters:
            if parameter.required and parameter.name not in given:
                return RpcError(Code.INVALID_PARAMS, f"parameter '{parameter.name}' is missing: {self.signature}")
        for name in given:
            if name not in names:
                close = did_you_mean(name, names)
                return RpcError(Code.INVALID_PARAMETER, f"there is no parameter '{name[:64]}': {self.signature}{close}")
        wrong_type = error.startswith(("Expected `", "Invalid type")) and ", got `" in error
        code = Code.TYPE_ERROR if wrong_type else Code.INVALID_PARAMETER
        return RpcError(code, f"{plainly(error)}: {self.signature}")

    @property
    def signature(self) -> str:
        """The call as one line of text: `getblock blockhash [verbosity=1]`."""
        words = [self.name]
        for parameter in self.parameters:
            default = msgspec.json.encode(parameter.default).decode() if not parameter.required else ""
            words.append(parameter.name if parameter.required else f"[{parameter.name}={default}]")
        return " ".join(words)


class Group:
    """The methods of one topic, in the order of their definition."""

    def __init__(self, name: str, title: str, *, dev_only: bool = False) -> None:
        self.name = name
        self.title = title
        self._dev_only = dev_only
        self._methods: list[Method] = []

    @property
    def methods(self) -> tuple[Method, ...]:
        return tuple(self._methods)

    def method(
        self,
        *,
        name: str | None = None,
        errors: Mapping[Code, str] | None = None,
        example: tuple[Any, ...] = (),
        aliases: Mapping[str, str] | None = None,
        waits: bool = False,
        settled: bool = False,
    ) -> Callable[[Function], Function]:
        """Make a function a method of this group; `example`: arguments for its documentation, others as `describe`."""

        def register(function: Function) -> Function:
            method = describe(
                function,
                self.name,
                name=name,
                errors=errors,
                example=example,
                aliases=aliases,
                waits=waits,
                settled=settled,
                dev_only=self._dev_only,
            )
            self._methods.append(method)
            return function

        return register


def describe(
    function: Callable[..., Any],
    group: str,
    *,
    name: str | None = None,
    errors: Mapping[Code, str] | None = None,
    example: tuple[Any, ...] = (),
    aliases: Mapping[str, str] | None = None,
    waits: bool = False,
    settled: bool = False,
    dev_only: bool = False,
) -> Method:
    """A typed function as a method, under its own name unless another is given. `settled`: it joins chain and mempool,
    and is called when both show the same moment."""
    return Method(
        name=name or function.__name__,
        group=group,
        errors=errors or {},
        example=example,
        aliases=aliases or {},
        dev_only=dev_only,
        waits=waits,
        function=when_settled(function) if settled else function,
    )


def table(groups: Iterable[Group], *, dev: bool) -> dict[str, Method]:
    """The methods that a node serves, by name; those of dev networks only on such networks."""
    return {method.name: method for group in groups for method in group.methods if dev or not method.dev_only}
