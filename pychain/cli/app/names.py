"""Lets the arguments of an application have a name wherever they declare an `Address`."""

from collections.abc import Callable
from itertools import cycle
from typing import Any

from pychain.extras.apps.values import AddressType, Fields, OptionalType, RecordType, TupleType, ValueType

type FindAddress = Callable[[str], str | None]
"""Returns the address that has a name, or None if the text is no known name."""


def replace_names(arguments: dict[str, Any], fields: Fields, find: FindAddress) -> dict[str, Any]:
    """Returns unchecked arguments with the address in place of each known name. Anything else stays as it is."""
    return {
        name: replace_names_in(data, fields.types[name], find) if name in fields.types else data
        for name, data in arguments.items()
    }


def rank_named_key(key: Any, declared: ValueType, name_of: FindAddress) -> tuple[Any, ...]:
    """Returns what sorts a table's key as it is shown with names. Addresses without a name come after all names."""
    match declared, key:
        case AddressType(), str():
            name = name_of(key)
            return name is None, (name or key).casefold()
        case TupleType(parts=parts), list():
            return tuple(rank_named_key(each, part, name_of) for each, part in zip(key, parts, strict=True))
    return (key,)


def replace_names_in(data: Any, declared: ValueType, find: FindAddress) -> Any:
    """Like `replace_names`, for one value. With a `find` that returns names, it replaces addresses by names."""
    match declared, data:
        case AddressType(), str():
            return find(data) or data
        case OptionalType(inner=inner), _:
            return replace_names_in(data, inner, find)
        case TupleType(parts=parts), list() if parts:
            return [replace_names_in(each, part, find) for each, part in zip(data, cycle(parts))]
        case RecordType(fields=fields), dict():
            return replace_names(data, fields, find)
    return data
