"""Decides the contested parts of conflicting manifests, for the manifest that ends the conflict."""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from pychain.base.errors import ConfigError, DecodeError
from pychain.base.input import parse_toml
from pychain.chain.spec import parse_spec
from pychain.p2p.membership.manifest import VerifiedManifest
from pychain.p2p.membership.manifest_set import ManifestSet
from pychain.p2p.membership.parts import SPEC

_UPGRADE_TABLES: Final = re.compile(r"^[ \t]*\[\[?[ \t]*upgrades\b.*\n?(?:(?![ \t]*\[).+\n?|\n)*", re.MULTILINE)
"""Matches `[upgrades]` or one of its subtables, up to the next table."""


class Decision(NamedTuple):
    """The value of each contested part, and each other value as the name of its part and its manifest."""

    values: dict[str, Any]
    overruled: list[tuple[str, VerifiedManifest]]


def decide(manifests: ManifestSet, ranking: Sequence[VerifiedManifest], chain_height: int) -> Decision:
    """Give each contested part the value of its best candidate. The spec also gets the others' coming upgrades.

    ranking: all manifests, the best first.
    chain_height: the greatest height that any member has reached.
    """
    decision = Decision({}, [])
    for part in manifests.choices:
        kept, *others = [each for each in ranking if each in manifests.candidates(part)]
        value = kept.parts.values.get(part)
        for other in [each for each in others if each.parts.values.get(part) != value]:
            decision.overruled.append((part, other))
            if part == SPEC:
                value = merge_upgrades(str(value), other.spec_text, chain_height)
        decision.values[part] = value
    return decision


def merge_upgrades(kept_text: str, other_text: str, chain_height: int) -> str:
    """Returns the spec `kept_text` with those upgrades of `other_text` that it lacks and that are still to come.

    An upgrade that both specs have at different heights keeps the height in `kept_text`. The text is returned unchanged
    if there is nothing to add, or if the result would not be a valid spec of the same chain.
    """
    try:
        kept, other = (parse_toml(text).get("upgrades", {}) for text in (kept_text, other_text))
        merged = dict(kept)
        for name, value in other.items():
            if isinstance(value, int):
                if name not in kept and value > chain_height:
                    merged[name] = value
                continue
            ours = _as_list(kept.get(name, []))
            added = [each for each in _as_list(value) if each["height"] > chain_height and _is_new(each, ours)]
            if added:
                merged[name] = sorted([*ours, *added], key=lambda each: each["height"])
        if merged == kept:
            return kept_text
        lines = "".join(f"{name} = {_format_value(value)}\n" for name, value in merged.items())
        text = f"{_UPGRADE_TABLES.sub('', kept_text).rstrip()}\n\n[upgrades]\n{lines}"
        parse_spec(text)
        return text if parse_toml(text) == parse_toml(kept_text) | {"upgrades": merged} else kept_text
    except (ConfigError, DecodeError):
        return kept_text


def _as_list(value: Any) -> list[dict[str, Any]]:
    return value if isinstance(value, list) else [value]


def _is_new(upgrade: dict[str, Any], ours: list[dict[str, Any]]) -> bool:
    """Returns True if none of `ours` has the upgrade's height, or is the same upgrade at another height."""
    return not any(upgrade["height"] == each["height"] or upgrade | {"height": each["height"]} == each for each in ours)


def _format_value(value: object) -> str:
    """Format a value of `[upgrades]` as TOML. Its strings, keys and integers are written as in JSON."""
    if isinstance(value, list):
        return f"[{', '.join(map(_format_value, value))}]"
    if isinstance(value, dict):
        keys = [key if key.isidentifier() else json.dumps(key) for key in value]
        pairs = [f"{key} = {_format_value(each)}" for key, each in zip(keys, value.values(), strict=True)]
        return f"{{ {', '.join(pairs)} }}"
    return json.dumps(value)
