"""Commands: one thin file per group; the packages below do the work."""

from __future__ import annotations

import gc
import signal
from typing import NoReturn

NEW_OBJECTS = 20_000
"""Between two garbage collections. Loading modules makes several times as many, and little of that is garbage."""


def begin() -> NoReturn:
    """The `pychain` command. Ctrl-C ends it without a word, also while its modules are loaded."""
    gc.set_threshold(NEW_OBJECTS)
    listens = signal.getsignal(signal.SIGINT) is signal.default_int_handler
    if listens:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
    from pychain.cli.main import main

    if listens:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        main()
    finally:
        gc.freeze()  # or the interpreter ends with collections of all modules, a tenth of a short command's time
