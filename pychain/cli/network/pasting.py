"""Reads an invitation from an argument, a file or the terminal, together with whatever text surrounds it."""

from __future__ import annotations

import os
import select
import sys
import termios
from contextlib import suppress
from pathlib import Path

import click

from pychain.base.errors import ConfigError, DecodeError
from pychain.base.input import decode_any_text
from pychain.cli.secret import is_terminal, secret_input
from pychain.p2p.membership.invitation import MAX_MAIL_CHARACTERS, Invitation, find_invitation, is_incomplete
from pychain.system.reading import expand_home

MAX_INPUT_BYTES = 4 * MAX_MAIL_CHARACTERS + 1
"""Enough to detect a text that is too long, because a character has at most 4 bytes."""
PASTE_PAUSE_S = 0.3
"""A paste has ended when the terminal has sent nothing for this long."""


def read_invitation(words: tuple[str, ...], file: str | None) -> Invitation:
    """Read the invitation from the arguments, a file or the terminal. Raises ConfigError if there is no valid one."""
    if words and file is not None:
        raise ConfigError("give either an invitation or --invitation-file, not both")
    if sum(word.lower().startswith("pychain:") and "@" in word for word in words) > 1:
        raise ConfigError("there are several invitations, and only one can be used")
    try:
        # A wrapped invitation that was pasted without quotes arrives as several arguments.
        return find_invitation(" ".join(words) if words else _read_text(file))
    except DecodeError as error:
        raise ConfigError(str(error)) from None
    except OSError as error:
        raise ConfigError(error.strerror) from None


def _read_text(file: str | None) -> str:
    """Returns the contents of the invitation's file, or if that is None, what the user pastes on the terminal."""
    if file is not None:
        with secret_input(str(expand_home(Path(file))), "invitation") as source:
            return decode_any_text(source.read(MAX_INPUT_BYTES))
    if not is_terminal():
        raise ConfigError(
            "an invitation is needed: run this on a terminal, or give --invitation-file FILE (`-` is standard input)"
        )
    # Whatever is left unread would be run by the shell, and kept in its history.
    click.get_current_context().call_on_close(_discard_input)
    click.echo("Paste your invitation: ", nl=False, err=True)
    text, is_first = "", True
    while paste := _read_paste():
        text += paste
        wants_to_stop = not is_first and paste in ("\n", "\r\n")
        if wants_to_stop or len(text) > MAX_MAIL_CHARACTERS or not is_incomplete(text):
            break
        # The terminal holds back the last line of a paste until the user presses Enter.
        click.echo("(continue, or press Enter again to stop) ", nl=False, err=True)
        is_first = False
    return text


def _read_paste() -> str:
    """Wait for a line, and return it with all the lines that follow at once. Returns "" at the end of the input."""
    descriptor, pasted = sys.stdin.fileno(), bytearray()
    while line := os.read(descriptor, MAX_INPUT_BYTES):
        # Lines beyond the limit are still read, so that the shell does not get them.
        pasted += line[: MAX_INPUT_BYTES - len(pasted)]
        if not select.select([descriptor], [], [], PASTE_PAUSE_S)[0]:
            break
    return pasted.decode(errors="replace")


def _discard_input() -> None:
    with suppress(termios.error):  # the terminal has been closed
        termios.tcflush(sys.stdin.fileno(), termios.TCIFLUSH)
