"""`pychain explorer`: the node's explorer in a browser."""

from __future__ import annotations

import os
import sys

import click

from pychain.cli.context import Context, common_options, pass_context
from pychain.cli.output import print_result
from pychain.client.endpoint import remote_url_of
from pychain.system.streams import is_terminal


@click.command("explorer")
@click.option(
    "--open/--no-open", "wanted", default=None, help="Open a browser (default: if run in a desktop terminal)."
)
@common_options
@pass_context
def command(context: Context, wanted: bool | None) -> None:
    """Print the URL of the node's block explorer, and open it in your browser.

    \b
        pychain explorer
        pychain explorer --no-open --network dev
    """
    url = context.endpoint().url
    remote = remote_url_of(context.datadir)
    text = url if remote is None else f"{url}\nfrom other machines: {remote}"
    print_result(context, {"explorer": url, "remote": remote}, text)
    if (is_desktop() and is_terminal(sys.stdout)) if wanted is None else wanted:
        import webbrowser

        webbrowser.open(url)


def is_desktop() -> bool:
    """Returns True if a graphical display is available. Without one, a text browser would take over the terminal."""
    return sys.platform == "darwin" or bool(os.environ.get("DISPLAY") or os.environ.get("WAYLAND_DISPLAY"))
