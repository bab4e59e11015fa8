"""Keeps a login out of errors, because a proxy's error page or message can repeat the request's headers.

A text that has any piece of the login is left out as a whole. Replacing only the piece would leave the rest of a login
that the server has cut, wrapped or escaped.

A result is the caller's data, in which a weak password can occur by chance. So only the encoded login is replaced in
results, because that form cannot be a coincidence. Commands quote results in their own messages, where each piece of
the login is replaced.
"""

import re
from base64 import b64encode
from functools import cached_property
from itertools import groupby
from urllib.parse import unquote

NOT_SHOWN = "(text with the login, not shown)"
_SHORTEST_SECRET = 8
"""A shorter password is searched for only after its user's name, because it would match parts of ordinary words."""
_ENCODED_PIECE = 8
"""This many characters of the encoded login occur nowhere by chance."""
_PLAIN_PIECE = 12
"""A piece of a password is longer, because the password may consist of words, or of hex digits as a txid does."""
_BACKSLASH_ESCAPE = re.compile(r"\\(?:u[0-9a-fA-F]{4}|x[0-9a-fA-F]{2}|[rn])")
"""Matches an escaped character of JSON or of a program's literal."""
_FILLERS = re.compile(r"[\\\r\n\0]")
"""Matches what escaping, wrapping and UTF-16 put between the characters of a text."""


class Login:
    """A user and a password. `encoded` is their form in HTTP basic authentication (RFC 7617)."""

    def __init__(self, user: str = "", password: str = "") -> None:
        self._user = user
        self._password = password
        self.encoded = b64encode(f"{user}:{password}".encode()).decode()

    def hide_in_text(self, text: str, length: int | None = None) -> str:
        """Returns a server's text for an error, or `NOT_SHOWN` if it has a piece of the login.

        length: the number of characters to return. The text is searched before it is cut.
        """
        from html import unescape  # imported late, to keep short commands fast

        literal = _BACKSLASH_ESCAPE.sub(lambda found: found[0].encode().decode("unicode_escape"), text)
        readings = {_normalise(each) for each in (text, unquote(text), unescape(text), literal)}
        has_login = any(piece in reading for reading in readings for piece in self._pieces)
        return NOT_SHOWN if has_login else text[:length]

    def hide_in_message(self, message: str) -> str:
        """Returns a command's message without pieces of the login. The rest stays, because it may say what was paid."""
        normalised = _normalise(message)
        origins = [index for index, character in enumerate(message) for _ in _normalise(character)]
        hidden: set[int] = set()
        for piece in self._pieces:
            for found in re.finditer(re.escape(piece), normalised):
                hidden.update(range(origins[found.start()], origins[found.end() - 1] + 1))
        runs = groupby(enumerate(message), lambda each: each[0] in hidden)
        return "".join(NOT_SHOWN if is_hidden else "".join(each for _, each in run) for is_hidden, run in runs)

    def hide_in_data(self, data: bytes) -> bytes:
        """Returns a response's body, or a line of it, without the encoded login."""
        encoded = self.encoded.rstrip("=")  # some JSON encoders escape the padding
        if not self._password or len(encoded) < _SHORTEST_SECRET:
            return data
        return data.replace(encoded.encode(), NOT_SHOWN.encode())

    @cached_property
    def _pieces(self) -> set[str]:
        """The normalised texts by which the login is recognised."""
        password = _normalise(self._password)
        if not password:
            return set()
        pieces = _cut_into_pieces(_normalise(self.encoded.rstrip("=")), _ENCODED_PIECE)
        pieces.add(f"{_normalise(self._user)}:{password[:_SHORTEST_SECRET]}")
        if len(password) >= _SHORTEST_SECRET:
            pieces |= _cut_into_pieces(password, _PLAIN_PIECE)
        return pieces


def _normalise(text: str) -> str:
    return _FILLERS.sub("", text).casefold()


def _cut_into_pieces(text: str, length: int) -> set[str]:
    """Returns all parts of a text that have this length, or the text itself if it is shorter."""
    return {text[start : start + length] for start in range(max(1, len(text) - length + 1))}
