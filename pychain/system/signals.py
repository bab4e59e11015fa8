"""Signals that end a program in order.

A shell starts background jobs of scripts so that they ignore Ctrl-C, and `nohup` so that they outlive their terminal.
A program that catches these signals all the same would end with the job beside it, or with the terminal.
"""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import Callable, Iterable

ENDING = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
"""Ctrl-C, `kill`, and a terminal that was closed."""


def heeded(numbers: Iterable[signal.Signals] = ENDING) -> list[signal.Signals]:
    """Those of the signals that this process was not started to ignore. SIGTERM always counts: it is how everybody ends
    a program, and how our helpers end with their parent."""
    return [number for number in numbers if number == signal.SIGTERM or signal.getsignal(number) != signal.SIG_IGN]


def restore_default(number: signal.Signals) -> None:
    """Let a signal end this process at once.

    The kernel drops signals for process 1 of a container unless it has a handler. So that process gets a handler which
    exits with the code that a shell reports for the signal.
    """
    signal.signal(number, (lambda *_: os._exit(128 + number)) if os.getpid() == 1 else signal.SIG_DFL)


def on_first(stop: Callable[[], object], numbers: Iterable[signal.Signals] = ENDING) -> None:
    """Call `stop` on the running loop at the first of these signals. A second one has the system's default, and so ends
    a program that hangs."""
    loop = asyncio.get_running_loop()
    caught = heeded(numbers)

    def first() -> None:
        for number in caught:
            loop.remove_signal_handler(number)
            restore_default(number)
        stop()

    for number in caught:
        loop.add_signal_handler(number, first)
