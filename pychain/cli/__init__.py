"""Commands: one thin file per group; the packages below do the work."""

from __future__ import annotations

import gc
import os
import signal
import sys
from typing import NoReturn

NEW_OBJECTS = 20_000
"""Between two garbage collections. Loading modules makes several times as many, and little of that is garbage."""


def begin() -> NoReturn:
    """The `pychain` command. Ctrl-C ends it without a word, also while its modules are loaded."""
    if sys.platform == "win32":
        sys.exit("pychain does not run on Windows. Install it in WSL 2 (Windows Subsystem for Linux).")
    if os.getpid() == 1:  # the first process of a container, which would otherwise ignore `docker stop`
        from pychain.system.signals import heeded, restore_default

        for number in heeded([signal.SIGTERM, signal.SIGHUP]):
            restore_default(number)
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
