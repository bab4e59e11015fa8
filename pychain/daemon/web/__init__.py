"""The daemon's HTTP server, with its ports, its certificate and the operator's files."""

from pychain import lazy_exports

# This path is also a released module, so its names still import.
__getattr__, __dir__ = lazy_exports(__name__, {f"{__name__}.server": "ApiServer check_web_files"})
