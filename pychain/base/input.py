"""Text that people type, paste and save, in the form that the program works with. Editors and spreadsheets add marks
that nobody sees, and other encodings than UTF-8: those are named, never guessed.
"""

from __future__ import annotations

import re
import tomllib
import unicodedata
from codecs import BOM_UTF8, BOM_UTF16_BE, BOM_UTF16_LE
from typing import Annotated, Any, get_args, get_origin

from pychain.base.errors import DecodeError

_QUOTES = "\"'`\u2018\u2019\u201c\u201d\u00ab\u00bb"
_AROUND = _QUOTES + "<>()[],;."
"""What surrounds a word in a sentence, a list or a program."""
_TOML = 'write NAME = "TEXT", NAME = NUMBER, [TABLE] or # COMMENT'
_HEX_PATTERN = re.compile(r"`str` matching regex '\^\(?\[0-9(A-F)?a-f\]\{(\d+)\}(?:\)[*+])?(?:\$|\\+Z)'")
"""How msgspec tells of them."""
MAX_KEY_PARTS = 16
"""The keys of our files have at most four parts."""
_DEEP_KEY = re.compile(rf"(?:\.[ \t]*+[\w-]++[ \t]*+){{{MAX_KEY_PARTS}}}")
_STRING = re.compile(
    r'(?s:"{3}(?:\\.|[^\\])*?(?:"{3,5}|\\?\Z))|"(?:\\.|[^"\\\n])*+"?' + r"|(?s:'{3}.*?(?:'{3,5}|\Z))|'[^'\n]*+'?|#.*"
)
"""A string or a comment of TOML, also one that is not closed."""
_BEGINNING = 1024
"""So many bytes tell text from other data."""


def text_of(data: bytes) -> str:
    """The text of a file, without a byte order mark. DecodeError says what else it is, where, and what to do."""
    if data.startswith((BOM_UTF16_LE, BOM_UTF16_BE)) or data[:4].count(0) == 2:
        raise DecodeError("this is UTF-16 text: save it as UTF-8")
    try:
        return data.removeprefix(BOM_UTF8).decode("utf-8")
    except UnicodeDecodeError as error:
        if any(byte < ord("\t") for byte in data[:_BEGINNING]):
            raise DecodeError("this is no text, but a program's data or a compressed file") from None
        line = data.count(b"\n", 0, error.start) + 1
        raise DecodeError(f"line {line} is not UTF-8 text, but probably Latin-1: save it as UTF-8") from None


def toml_of(text: str) -> dict[str, Any]:
    """The table in a TOML text. DecodeError names the line."""
    _refuse_deep_keys(text)
    try:
        return tomllib.loads(text.removeprefix("\ufeff"))
    except tomllib.TOMLDecodeError as error:
        what, _, place = str(error).partition(" (at ")  # at line 3, column 1; or at end of document
        number = re.search("\\d+", place)
        line = number[0] if number else text.count("\n") + 1
        advice = "give it all its values at once" if "overwrite" in what else _TOML
        wrong = text.removeprefix("\ufeff").split("\n")[int(line) - 1]
        advice = _advice_on(re.sub(r"\"[^\"]*\"|'[^']*'|#.*", "", wrong)) or advice
        raise DecodeError(f"line {line} is not TOML: {what}; {advice}") from None
    except (ValueError, RecursionError) as error:  # an integer of thousands of digits, thousands of brackets
        raise DecodeError(f"this is not TOML: {error}") from None


def _refuse_deep_keys(text: str) -> None:
    """tomllib needs memory that grows with the square of the number of a key's parts."""
    bare = _STRING.sub(lambda found: "s" + "\n" * found[0].count("\n"), text)
    if deep := _DEEP_KEY.search(bare):
        line = bare.count("\n", 0, deep.start()) + 1
        raise DecodeError(f"line {line} has a key of more than {MAX_KEY_PARTS} parts")


def _advice_on(line: str) -> str | None:
    """Returns the likely mistake in a line, which has no strings or comment any more."""
    for each in line:
        if not each.isascii():
            is_letter = each.isalpha() and visible(each) == each
            return f"it has {described(each)}: {'put the text in quotes' if is_letter else 'retype the line'}"
    if line.count("{") > line.count("}") or re.search(r",\s*}", line):
        return "in TOML 1.0, a table in braces is on one line and has no comma at its end"
    return None


def described(character: str) -> str:
    """Names a character for an error message, because it may be invisible or look like another one."""
    name = unicodedata.name(character, "").lower()
    return f"the character U+{ord(character):04X}" + (f" ({name})" if name else "")


def plainly(error: str) -> str:
    """An error of msgspec, with words instead of a pattern for hex digits."""

    def in_words(found: re.Match[str]) -> str:
        count = "" if found[2] == "2" else f"{found[2]} "
        return f"{count}hex digits{'' if found[1] else ' in small letters'}"

    return _HEX_PATTERN.sub(in_words, error)


def expected(error: Exception, annotation: Any) -> str:
    """An error of msgspec about a value that does not fit, with the way to write it."""
    text = str(error)
    while get_origin(annotation) is Annotated:
        annotation = get_args(annotation)[0]
    if text.startswith("Invalid enum value"):
        return f"{text}; there are {', '.join(map(str, get_args(annotation)))}"
    if re.match("Expected `(int|float)[^`]*`, got `str`", text):
        return "a number is expected, written like 12 or 0.5, without quotes"
    return text


def visible(text: str) -> str:
    """A text without characters that nobody sees, and with one form for those that look the same (NFKC)."""
    if text.isascii():
        return text
    return unicodedata.normalize("NFKC", "".join(each for each in text if unicodedata.category(each) != "Cf"))


def pasted(text: str) -> str:
    """A pasted id, address or number alone: without blanks and invisible characters, and the quotes or the punctuation
    around it. Full-width letters and digits become ASCII."""
    return "".join(each for each in visible(text) if unicodedata.category(each)[0] not in "CZ").strip(_AROUND)


def same_name(text: str) -> str:
    """The form that all names share which look equal: also in capitals, and however their accents are encoded."""
    return " ".join(visible(visible(text).casefold()).split())
