"""The printable sheet of `pychain network link`: one HTML file that loads nothing, with a card for each link."""

from __future__ import annotations

import os
from collections.abc import Sequence
from html import escape
from pathlib import Path

from msgspec import Struct

from pychain.api.views.codes import qr_code
from pychain.base.errors import PychainError
from pychain.system.files import sync_file

CERTIFICATE_ADVICE = (
    "If your browser warns that the connection is not private, tap Advanced or Show Details, and go on to the site."
)
_STYLE = """
@page { margin: 12mm }
body { margin: 0; font: 10pt/1.35 system-ui, sans-serif; color: #000; background: #fff }
section { display: inline-block; box-sizing: border-box; width: 90mm; padding: 4mm 5mm; vertical-align: top;
  border: 1px dashed #888; text-align: center; break-inside: avoid }
h2 { margin: 0; font-size: 15pt; overflow-wrap: anywhere }
p { margin: 1.5mm 0 }
svg { width: 40mm; height: 40mm }
code { font-size: 8pt; overflow-wrap: anywhere }
small { font-size: 8pt }
"""


class Link(Struct):
    """A named account, and the link that holds its key."""

    name: str
    address: str
    link: str


def write_sheet(path: Path, network: str, links: Sequence[Link], *, is_self_signed: bool) -> None:
    """Write a new file that only its owner may read. Raises PychainError if it exists, and OSError if writing fails.

    is_self_signed: whether the node has made its certificate, so that browsers warn about it.
    """
    cards = "".join(_render_card(network, link, is_self_signed) for link in links)
    page = (
        f'<!doctype html>\n<html lang="en">\n<meta charset="utf-8">\n<title>Cards for {escape(network)}</title>\n'
        f"<style>{_STYLE}</style>\n{cards}\n</html>\n"
    )
    try:
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    except FileExistsError:
        raise PychainError(f"{path} exists, and may hold the only copy of other links; choose another name") from None
    try:
        with os.fdopen(descriptor, "wb") as file:
            file.write(page.encode())
            file.flush()
            sync_file(descriptor)
    except BaseException:
        path.unlink()
        raise


def _render_card(network: str, link: Link, is_self_signed: bool) -> str:
    advice = f" {CERTIFICATE_ADVICE}" if is_self_signed else ""
    return (
        f"<section>\n<p>{escape(network)}</p>\n<h2>{escape(link.name)}</h2>\n{qr_code(link.link).decode()}"
        f"<p><code>{escape(link.link)}</code></p>\n"
        f"<p><small>Keep this card to yourself, because it is the only key to your account.{advice}</small></p>\n"
        "</section>"
    )
