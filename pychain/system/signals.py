"""Handling of the signals that request a clean shutdown.

A signal that was ignored when the process started stays ignored. Shells start background jobs with SIGINT ignored, and
`nohup` ignores SIGHUP, precisely so that these signals do not stop the program.
"""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import Callable, Iterable

ENDING = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
"""Ctrl-C, `kill`, and a terminal that was closed."""


def unignored_signals(numbers: Iterable[signal.Signals] = ENDING) -> list[signal.Signals]:
    """Returns the signals among `numbers` that are not currently ignored.

    SIGTERM is always included, because service managers and `stop_on_eof` rely on it.
    """
    return [number for number in numbers if number == signal.SIGTERM or signal.getsignal(number) != signal.SIG_IGN]


def restore_default(number: signal.Signals) -> None:
    """Let a signal end this process at once.

    The kernel drops signals for process 1 of a container unless it has a handler. So that process gets a handler which
    exits with the code that a shell reports for the signal.
    """
    signal.signal(number, (lambda *_: os._exit(128 + number)) if os.getpid() == 1 else signal.SIG_DFL)


def on_first_signal(stop: Callable[[], object], numbers: Iterable[signal.Signals] = ENDING) -> None:
    """Call `stop` on the running event loop when the first of these signals arrives.

    A second signal gets the default action, so that it kills a program whose shutdown hangs.
    """
    loop = asyncio.get_running_loop()
    caught = unignored_signals(numbers)

    def first() -> None:
        for number in caught:
            loop.remove_signal_handler(number)
            restore_default(number)
        stop()

    for number in caught:
        loop.add_signal_handler(number, first)
