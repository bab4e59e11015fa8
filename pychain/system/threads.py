"""The names of threads in the operating system."""

from __future__ import annotations

import threading
from contextlib import suppress
from pathlib import Path

NAME_BYTES = 15
"""The longest thread name that Linux stores."""


def set_os_thread_name() -> None:
    """Show the calling thread's Python name in `top -H` and debuggers, as Python itself does from 3.14 on."""
    with suppress(OSError):  # not Linux
        name = threading.current_thread().name.encode()[:NAME_BYTES]
        Path(f"/proc/self/task/{threading.get_native_id()}/comm").write_bytes(name)
