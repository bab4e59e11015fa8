"""A node with its store, driver and worker threads, but without sockets. Start reading at `driver`."""

from typing import TYPE_CHECKING

from pychain import lazy_exports

# This path is also a released module, so its names still import.
if TYPE_CHECKING:
    from pychain.daemon.engine.engine import DiskLimits as DiskLimits, Engine as Engine, disk_limits as disk_limits
else:
    __getattr__, __dir__ = lazy_exports(__name__)
