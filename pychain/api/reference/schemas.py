"""Generates the JSON Schemas for the OpenAPI and OpenRPC documents."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import msgspec

from pychain.api.method import Parameter

Schema = dict[str, Any]


def schemas_of(types: Sequence[Any]) -> tuple[list[Schema], dict[str, Schema]]:
    """Returns the JSON Schema of each type, and the shared components that the schemas refer to."""
    schemas, components = msgspec.json.schema_components(types, ref_template="#/components/schemas/{name}")
    return list(schemas), components


def parameter_schema(parameter: Parameter, schema: Schema) -> Schema:
    """Returns a parameter's schema.

    For an optional parameter, adds the default and removes null, which means absent.
    """
    described = dict(schema)
    if not parameter.required and parameter.default is not None:
        described["default"] = parameter.default
    if parameter.required or "anyOf" not in described:
        return described
    given = [option for option in described.pop("anyOf") if option.get("type") != "null"]
    return {**described, "anyOf": given} if len(given) > 1 else {**described, **given[0]}
