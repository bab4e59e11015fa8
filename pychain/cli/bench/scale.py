"""Formats numbers with SI prefixes."""

from __future__ import annotations

PREFIXES = (" k", " M", " G")


def format_si(number: float) -> str:
    """Format a number with three significant digits and an SI prefix, such as 37.4 M, 0.0215 or 950."""
    scaled, prefix = float(f"{number:.3g}"), ""
    for larger in PREFIXES:
        if scaled >= 1000:
            scaled, prefix = scaled / 1000, larger
    return (f"{scaled:#.3g}".rstrip(".") if scaled < 1000 else f"{scaled:.0f}") + prefix
