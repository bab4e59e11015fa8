"""Text for people: outside text cannot control a terminal, mistyped names are recognised, rates have readable units."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Callable, Iterable

_RATE_UNITS = ((1e12, "TH/s"), (1e9, "GH/s"), (1e6, "MH/s"), (1e3, "kH/s"))
_JOINING = frozenset("\u00ad\u200c\u200d")
"""The soft hyphen, and what Persian, Hindi and many emoji are written with: invisible, and harmless."""
_PLAIN = re.compile(r"[A-Za-z0-9 ._/-]")
_MAX_STEM_BYTES = 210
"""File systems allow 255 bytes, and a number and a suffix follow."""
MAX_NAME = 64
"""Longer words are compared with known names by their beginning: that takes time that grows with the square."""


def is_line(text: str) -> bool:
    """Whether a text is one line that cannot control a terminal, in any language: also with the blanks of French and
    Japanese, and with joiners, which Python does not call printable."""
    return text.isprintable() or all(
        each.isprintable() or each in _JOINING or unicodedata.category(each) == "Zs" for each in text
    )


def printable(text: str) -> str:
    """`text` with unprintable characters (line breaks and terminal escapes included) escaped."""
    return text if text.isprintable() else _escaped(text, str.isprintable)


def readable(text: str) -> str:
    """`text` as one line in any language, with everything else escaped."""
    return text if is_line(text) else _escaped(text, is_line)


def _escaped(text: str, is_kept: Callable[[str], bool]) -> str:
    return "".join(each if is_kept(each) else each.encode("unicode_escape").decode("ascii") for each in text)


def shell_word(text: str) -> str:
    """Quotes `text` as one word for the shell. Characters that could control a terminal are written as bytes."""
    from shlex import quote  # only for advice

    if is_line(text):
        return quote(text)
    data = text.encode("utf-8", "surrogateescape")
    return "$'" + "".join(chr(byte) if _PLAIN.fullmatch(chr(byte)) else f"\\x{byte:02x}" for byte in data) + "'"


def shell_path(path: str) -> str:
    """Quotes a path for a command that we suggest, so that it is taken neither for shell syntax nor for an option."""
    return shell_word(f"./{path}" if path.startswith("-") else path)


def file_stem(name: str) -> str:
    """Turns any name into the beginning of a file name that is no path, no option and not hidden.

    Blanks and punctuation stay, because scripts expect an account's file to have the account's name.
    """
    stem = re.sub(r"[/\\]", "-", readable(name)).lstrip(".-")
    return stem.encode()[:_MAX_STEM_BYTES].decode(errors="ignore") or "account"


def closest(word: str, known: Iterable[str]) -> list[str]:
    """The known name that is most like a word, if one is."""
    from difflib import get_close_matches  # only for mistakes

    return get_close_matches(word.lower()[:MAX_NAME], known, 1)


def did_you_mean(word: str, known: Iterable[str]) -> str:
    """The name that was probably meant, to follow a name that is unknown: " (did you mean 'getblock'?)", or nothing."""
    return "".join(f" (did you mean '{name}'?)" for name in closest(word, known))


def format_hash_rate(hashes_per_s: float) -> str:
    """Hashes a second with a unit: '12.34 MH/s'."""
    for size, unit in _RATE_UNITS:
        if hashes_per_s >= size:
            return f"{hashes_per_s / size:.2f} {unit}"
    return f"{hashes_per_s:.0f} H/s"


def format_span(seconds: int) -> str:
    """A duration in its largest unit: '90 s', '5 min', '3 h'."""
    if seconds < 120:
        return f"{seconds} s"
    if seconds < 7200:
        return f"{seconds // 60} min"
    return f"{seconds // 3600} h"
