"""The daemon's HTTP server, with its ports, its certificate and the operator's files."""

from typing import TYPE_CHECKING

from pychain import lazy_exports

# This path is also a released module, so its names still import.
if TYPE_CHECKING:
    from pychain.daemon.web.server import ApiServer as ApiServer, check_web_files as check_web_files
else:
    __getattr__, __dir__ = lazy_exports(__name__)
