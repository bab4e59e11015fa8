"""A node with its store, driver and worker threads, but without sockets. Start reading at `driver`."""

from pychain import lazy_exports

# This path is also a released module, so its names still import.
__getattr__, __dir__ = lazy_exports(__name__, {f"{__name__}.engine": "DiskLimits Engine disk_limits"})
