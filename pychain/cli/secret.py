"""Reading secrets: from a file, from standard input, or typed; never from the command line, which every process of the
machine can read. No error repeats one.

Passwords and passphrases have one line each, and are here; `wallet.keys` has mnemonics and keys, which may have more.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path
from typing import Any, BinaryIO, TypeVar

import click

from pychain.base.errors import ConfigError, DecodeError
from pychain.base.input import text_of
from pychain.cli.arguments import FilePath
from pychain.system.files import open_input
from pychain.wallet.keystore import OpenWallet, SealedWallet, WrongPasswordError

PASSWORD_VARIABLE = "PYCHAIN_PASSWORD"
MAX_SECRET_CHARACTERS = 4096
_MAX_LINE_BYTES = 4 * MAX_SECRET_CHARACTERS + 10
"""A character has at most 4 bytes in UTF-8; one more than the longest line is read."""
STANDARD_INPUT = ("-", "/dev/stdin")
TRIES = 3
"""How often a password may be typed."""
_MARK = "\ufeff"
"""The byte order mark, which some editors write before a text."""

Command = TypeVar("Command", bound=Callable[..., Any])

password_option: Callable[[Command], Command] = click.option(
    "--password-file",
    type=FilePath(),
    metavar="FILE",
    help=f"Read the wallet's password from FILE ('-': standard input) instead of asking; or set {PASSWORD_VARIABLE}.",
)
new_password_option: Callable[[Command], Command] = click.option(
    "--new-password-file", type=FilePath(), metavar="FILE", help="Read the new password from FILE instead of asking."
)
passphrase_option: Callable[[Command], Command] = click.option(
    "--passphrase-file",
    type=FilePath(),
    metavar="FILE",
    help="Read a BIP 39 passphrase from FILE; the same words with another passphrase are another wallet.",
)


def get_password(file: str | None) -> str:
    """The password of a new wallet, in this order: the file, PYCHAIN_PASSWORD, asked for twice on the terminal."""
    text = _given(file)
    if text is None:
        _require_terminal(f"a password is needed: give --password-file or set {PASSWORD_VARIABLE}")
        text = _ask("Password of the new wallet", twice=True)
    return _chosen(text)


def get_new_password(file: str | None) -> str:
    """The new password that replaces the old one: from the file, or asked for twice. The variable holds the old one."""
    if file is None:
        _require_terminal("a new password is needed: give --new-password-file")
        return _chosen(_ask("New password", twice=True))
    return _chosen(read_line(file, "password"))


def opened(wallet: SealedWallet, file: str | None) -> tuple[OpenWallet, str]:
    """A wallet with its secrets, and its password; a mistyped one may be typed again."""
    text = _given(file)
    if text is not None:
        return _opened(wallet, text)
    _require_terminal(f"a password is needed: give --password-file or set {PASSWORD_VARIABLE}")
    for _ in range(TRIES - 1):
        try:
            return _opened(wallet, _ask("Password"))
        except WrongPasswordError:
            click.echo("Wrong password; try again.", err=True)
    return _opened(wallet, _ask("Password"))


def password_of(wallet: SealedWallet, file: str | None) -> str:
    """A wallet's password for a change of its file, which checks it: here only if it is typed, or could be meant in
    several ways."""
    if wallet.box is None:
        return ""
    text = _given(file)
    if text is None:
        return opened(wallet, file)[1]
    meant = _readings(text)
    return meant[0] if len(meant) == 1 else _opened(wallet, text)[1]


def get_passphrase(file: str | None) -> str:
    """A BIP 39 passphrase; empty if none is requested. Every character counts, so those that nobody sees are told."""
    if file is None:
        return ""
    text = read_line(file, "passphrase")
    passphrase = checked(text, "passphrase")
    if text.startswith(_MARK):
        click.echo(
            "warning: the byte order mark before the passphrase does not count (it did in earlier versions: where a "
            "wallet is missing, put a second one before it)",
            err=True,
        )
    return warned_of_blanks(passphrase)


def warned_of_blanks(passphrase: str) -> str:
    """Returns a passphrase unchanged, with a warning if it has blanks that an editor may have added."""
    if passphrase != passphrase.strip():
        click.echo("warning: the passphrase has a blank at its beginning or end, which counts", err=True)
    return passphrase


def read_line(file: str, what: str) -> str:
    """The first line of a file that is not empty, '-' for the next one of standard input; bytes that are not UTF-8 are
    kept as surrogates."""
    with secret_input(file, what) as source:
        while line := source.readline(_MAX_LINE_BYTES):
            text = line.decode("utf-8", "surrogateescape").rstrip("\r\n")
            if text.removeprefix(_MARK):
                return text
    raise is_empty(file, what)


def secret_input(file: str, what: str) -> AbstractContextManager[BinaryIO]:
    """The bytes of a file. Standard input stays open, since other secrets may follow there."""
    if file in STANDARD_INPUT:
        return nullcontext(sys.stdin.buffer)
    try:
        return open_input(Path(file))
    except OSError as error:
        why = f"{error.strerror} (its name is not shown, since some give the {what} itself)"
        raise OSError(error.errno, f"cannot read the {what} file: {why}") from None


def is_empty(file: str, what: str) -> ConfigError:
    """The error for a file without a secret."""
    return ConfigError(f"{'standard input' if file in STANDARD_INPUT else f'the {what} file {file}'} is empty")


def checked(text: str, what: str) -> str:
    """A secret without a byte order mark. ConfigError if it is too long, or no text in UTF-8."""
    if len(text) > MAX_SECRET_CHARACTERS:
        raise ConfigError(f"a {what} has at most {MAX_SECRET_CHARACTERS} characters")
    try:
        return text_of(text.encode("utf-8", "surrogateescape"))
    except DecodeError as error:
        raise ConfigError(f"the {what}: {error}") from None


def is_terminal() -> bool:
    """Whether somebody can type."""
    return sys.stdin is not None and sys.stdin.isatty()


def _given(file: str | None) -> str | None:
    """The password as it is in the file or the variable; None if it has to be typed."""
    return os.environ.get(PASSWORD_VARIABLE) or None if file is None else read_line(file, "password")


def _chosen(text: str) -> str:
    """A new password. It is not to depend on blanks at its ends, which files get by accident."""
    return checked(text, "password").strip()


def _readings(text: str) -> list[str]:
    """The forms of an existing password: as people mean it, then as earlier versions took it."""
    plain = text.removeprefix(_MARK)
    return [each for each in dict.fromkeys((plain.strip(), plain, text[:MAX_SECRET_CHARACTERS])) if each]


def _opened(wallet: SealedWallet, text: str) -> tuple[OpenWallet, str]:
    for password in _readings(text):
        try:
            return wallet.unlock(password), password
        except WrongPasswordError:
            pass
    checked(text, "password")  # which may tell why it is wrong
    raise WrongPasswordError


def _require_terminal(otherwise: str) -> None:
    if not is_terminal():
        raise ConfigError(otherwise)


def _ask(prompt: str, *, twice: bool = False) -> str:
    answer: str = click.prompt(prompt, hide_input=True, confirmation_prompt=twice, err=True)
    return answer
