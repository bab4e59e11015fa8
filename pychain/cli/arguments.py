"""Argument types and click callbacks that several commands share.

They validate while the command line is parsed, so that a bad value is a usage error (exit code 2).
"""

from __future__ import annotations

import os
from collections.abc import Container
from pathlib import Path
from string import hexdigits

import click

from pychain.base.errors import ConfigError, DecodeError
from pychain.base.input import clean_pasted, strip_invisible
from pychain.base.time import parse_duration
from pychain.base.units import parse_coins
from pychain.chain.hashes import HASH_BYTES
from pychain.system.reading import expand_home

MAX_HEIGHT_DIGITS = 10
MAX_QUOTED = 70
"""Maximum number of characters of an invalid hash that an error quotes."""
TIP = "tip"
_NAMED_BLOCKS: dict[str, int | str] = {"tip": TIP, "latest": TIP, "best": TIP, "genesis": 0}


class FilePath(click.Path):
    """A path argument that expands a leading `~`, because shells do not expand it in `--option=~/file`."""

    def convert(
        self, value: str | os.PathLike[str], param: click.Parameter | None, ctx: click.Context | None
    ) -> str | bytes | os.PathLike[str]:
        is_at_home = isinstance(value, str) and value.startswith("~")
        return super().convert(str(expand_home(Path(value))) if is_at_home else value, param, ctx)


def to_base_units(ctx: click.Context, parameter: click.Parameter, value: str | None) -> int | None:
    """Click callback that converts an amount in coins, such as `1.5`, to base units.

    Returns None if the option was not given.
    """
    try:
        return None if value is None else parse_coins(value)
    except DecodeError as error:
        raise click.BadParameter(str(error), ctx, parameter) from None


def to_seconds(ctx: click.Context, parameter: click.Parameter, value: str | None) -> float | None:
    """Click callback that converts a duration such as `30s` or `2m` to seconds. A plain number means seconds.

    Returns None if the option was not given.
    """
    try:
        found = None if value is None else parse_duration(value if value[-1:].isalpha() else f"{value}s")
    except ConfigError as error:
        raise click.BadParameter(str(error), ctx, parameter) from None
    if found == 0:
        raise click.BadParameter("the duration must be greater than zero", ctx, parameter)
    return found


def to_utf8(ctx: click.Context, parameter: click.Parameter, value: str | None) -> bytes | None:
    """Click callback that encodes text as UTF-8. It rejects undecodable bytes from a shell in another encoding.

    Returns None if the option was not given.
    """
    try:
        return None if value is None else value.encode()
    except UnicodeEncodeError:
        raise click.BadParameter("the text is not UTF-8", ctx, parameter) from None


def to_bytes(ctx: click.Context, parameter: click.Parameter, value: str | None) -> bytes | None:
    """Click callback that decodes a hex string.

    Returns None if the option was not given.
    """
    try:
        return None if value is None else bytes.fromhex(value)
    except ValueError:
        raise click.BadParameter(f"'{value}' is not hex", ctx, parameter) from None


def to_hash(ctx: click.Context, parameter: click.Parameter, value: str | None) -> str | None:
    """Click callback that validates a block hash or txid, and returns it as lower-case hex without `0x`.

    Returns None if the option was not given.
    """
    if value is None:
        return None
    if "…" in value:
        raise click.BadParameter(f"'{value}' was shortened for the screen; --json shows it in full", ctx, parameter)
    digits = clean_pasted(value).lower().removeprefix("0x")
    if len(digits) != 2 * HASH_BYTES or any(each not in hexdigits for each in digits):
        raise click.BadParameter(f"'{value[:MAX_QUOTED]}' is not {2 * HASH_BYTES} hex digits", ctx, parameter)
    return digits


def to_host(ctx: click.Context, parameter: click.Parameter, value: str | None) -> str | None:
    """Click callback that removes invisible characters and surrounding whitespace from a HOST or HOST:PORT.

    Returns None if the option was not given.
    """
    return None if value is None else strip_invisible(value).strip()


def to_block(ctx: click.Context, parameter: click.Parameter, value: str) -> int | str:
    """Click callback that parses a block reference. Returns a height, a hash in hex, or TIP."""
    word = value.strip().lower()
    if word in _NAMED_BLOCKS:
        return _NAMED_BLOCKS[word]
    if word.isascii() and word.isdecimal() and len(word) <= MAX_HEIGHT_DIGITS:
        return int(word)
    try:
        return str(to_hash(ctx, parameter, value))
    except click.BadParameter as error:
        raise click.BadParameter(f"{error.message}; give a hash, a height, tip or genesis", ctx, parameter) from None


def check_directory(option: str, path: Path) -> None:
    """Raises UsageError if the parent directory of the output file `path` does not exist."""
    if not path.absolute().parent.is_dir():
        raise click.UsageError(f"{option} {path}: there is no such directory")


def check_plot_path(option: str, path: Path, endings: Container[str]) -> None:
    """Raises UsageError if a plot cannot be saved at `path`, because of its extension or a missing directory."""
    if path.suffix.removeprefix(".") not in endings:
        raise click.UsageError(f"{option} {path}: the file name must end in .png, .svg or .pdf")
    check_directory(option, path)
