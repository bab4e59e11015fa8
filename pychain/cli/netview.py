"""The network view for commands: served to a browser until Ctrl-C, or written as one HTML file.

Its parts are imported late, because few commands need them.
"""

import asyncio
import sys
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING

import click

from pychain.cli.context import Context
from pychain.cli.explorer import is_desktop
from pychain.netview.recording import Recording
from pychain.system.files import write_whole
from pychain.system.signals import on_first_signal
from pychain.system.streams import is_terminal

if TYPE_CHECKING:
    from pychain.chain.spec import ChainSpec
    from pychain.sim.world import World

view_option = click.option("--view", is_flag=True, help="Show the network in a browser, until Ctrl-C.")


def write_page(path: Path, recording: Recording) -> None:
    """Write the network view with the whole recording as one HTML file."""
    from pychain.netview.document import document

    write_whole(path, document(recording.since(0)), private=False)


def recorder_for(recording: Recording | None) -> Callable[[World], None]:
    """Returns a callback that attaches `recording` to a simulated world. The callback does nothing for None."""

    def watch(world: World) -> None:
        if recording is not None:
            from pychain.netview.simulated import SimulationRecorder

            SimulationRecorder(world, recording).start()

    return watch


@contextmanager
def serve_view_afterwards(context: Context, recording: Recording | None) -> Iterator[None]:
    """Serve the recording in a browser after the `with` block, even if the block fails or is interrupted."""
    try:
        yield
    finally:
        if recording is not None and recording.count:
            asyncio.run(_serve_until_signal(context, recording))


async def _serve_until_signal(context: Context, recording: Recording) -> None:
    async with serve_view(recording) as url:
        click.echo(f"network view: {url} (Ctrl-C ends it)", err=context.json)
        ended = asyncio.Event()
        on_first_signal(ended.set)
        await ended.wait()


@asynccontextmanager
async def serve_view(recording: Recording) -> AsyncIterator[str]:
    """Serve a recording, and open it in a browser if a desktop is available. Yields the URL."""
    from pychain.netview.site import ViewSite

    site = ViewSite(recording)
    await site.start()
    try:
        if is_desktop() and is_terminal(sys.stdout):
            import webbrowser

            webbrowser.open(site.url)
        yield site.url
    finally:
        await site.close()


@asynccontextmanager
async def serve_devnet_view(directory: Path, spec: ChainSpec) -> AsyncIterator[tuple[str, str]]:
    """Record a running devnet and serve its live view. Yields a label and the URL, to show to the user."""
    from pychain.netview.devnet import record_devnets

    recording = Recording(f"devnet {spec.name}", live=True)
    following = asyncio.create_task(record_devnets(directory, spec, recording))
    try:
        async with serve_view(recording) as url:
            yield "see the network", url
    finally:
        following.cancel()
        with suppress(asyncio.CancelledError):
            await following
