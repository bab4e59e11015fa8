"""Writes the TOML of chain specs and settings. The standard library only reads TOML."""

from __future__ import annotations

import json
from typing import Any


def toml_text(table: dict[str, Any], path: str = "") -> str:
    """Serialise nested tables, arrays, strings, integers and booleans as TOML. `path` is the dotted name of `table`."""
    lines, rest = [], []
    for key, value in table.items():
        name = f"{path}.{_string(key)}" if path else _string(key)
        if isinstance(value, dict):
            rest.append(f"[{name}]\n{toml_text(value, name)}")
        elif isinstance(value, list) and all(isinstance(entry, dict) for entry in value):
            rest.extend(f"[[{name}]]\n{toml_text(entry, name)}" for entry in value)
        else:
            lines.append(f"{_string(key)} = {_scalar(value)}\n")
    return "".join(lines + rest)


def _scalar(value: object) -> str:
    if isinstance(value, list):
        return f"[{', '.join(_scalar(entry) for entry in value)}]"
    return _string(value) if isinstance(value, str) else json.dumps(value)


def _string(value: str) -> str:
    """Quote a TOML basic string. TOML has the same escapes as JSON, but also requires DEL to be escaped."""
    return json.dumps(value, ensure_ascii=False).replace("\x7f", "\\u007f")
