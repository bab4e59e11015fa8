"""A daemon's optional parts. This is the only place that chooses them, and a daemon imports only those that it uses."""

from collections.abc import Iterator

from pychain.base.errors import ConfigError
from pychain.base.log import get_logger
from pychain.base.text import shell_path
from pychain.extras.closed.directory import is_closed
from pychain.daemon.handover import TEST_USER
from pychain.daemon.service import Service
from pychain.daemon.settings import LOOPBACK, Settings
from pychain.system.layout import NOTIFIED_FILE
from pychain.system.networks import is_spec_path

_log = get_logger(__name__)


def services_of(settings: Settings) -> Iterator[type[Service]]:
    """Yields a daemon's services. A closed network comes first, because it stores a manifest before others use it."""
    options = settings.options
    if is_closed(settings.datadir):
        from pychain.daemon.optional.closed import ClosedNetworkService

        yield ClosedNetworkService
    if settings.uses_libp2p:
        from pychain.daemon.optional.libp2p import Libp2pService

        yield Libp2pService
    if options.runs_apps:
        from pychain.daemon.optional.apps import ApplicationsService

        yield ApplicationsService
    if options.stratum_port is not None:
        from pychain.daemon.optional.stratum import StratumService

        yield StratumService
        if _serves_tests(settings):
            from pychain.daemon.optional.handover import HandoverService

            yield HandoverService
    # After a crash, the service saves the unfinished work of `walletnotify` even if that setting is gone.
    has_crashed = (settings.datadir / NOTIFIED_FILE).exists()
    if options.blocknotify is not None or options.walletnotify is not None or has_crashed:
        from pychain.daemon.optional.notify import NotifyService

        yield NotifyService
    if options.map_port and _may_reveal_address(settings, "map_port"):
        from pychain.daemon.optional.port_mapping import PortMappingService

        yield PortMappingService
    if options.mdns and _may_reveal_address(settings, "mdns"):
        from pychain.daemon.optional.mdns import MdnsService

        yield MdnsService


def _serves_tests(settings: Settings) -> bool:
    """Returns True for a node of `pychain.testing` whose API has only its plain port on loopback."""
    is_local = settings.options.api_host in LOOPBACK and settings.web.tls_port is None
    return settings.spec.dev and TEST_USER in settings.api_users and is_local


def _may_reveal_address(settings: Settings, setting: str) -> bool:
    """Returns False behind a proxy, and then logs that `setting` is ignored."""
    if settings.proxy is not None:
        _log.warning("%s is ignored, because it would reveal a node that is behind a proxy", setting)
    return settings.proxy is None


def check_services(settings: Settings) -> None:
    """Raises PychainError if the node would run a closed network as an open one, or lacks its files.

    It also refuses a notify command that would not do what its author meant.
    """
    if settings.options.blocknotify is not None or settings.options.walletnotify is not None:
        from pychain.daemon.optional.notify import check_commands

        check_commands(settings)
    file, name = settings.spec_file, settings.options.network
    if is_closed(settings.datadir):
        from pychain.daemon.closed.start import check_start  # imported late, as open networks do not need it

        check_start(settings)
    # The name was found in its default directory, and the node is about to run in another one.
    elif file is not None and not is_spec_path(name) and is_closed(file.parent):
        raise ConfigError(
            f"'{name}' is a closed network, and {settings.datadir} has not joined it: ask its administrator for an "
            f"invitation, and run 'pychain network join --datadir {shell_path(str(settings.datadir))}'"
        )


def fallback_settings(settings: Settings) -> Settings | None:
    """Returns other settings to try if the spec rejects the stored chain. Only a closed network has any."""
    from pychain.daemon.closed.start import with_previous_spec

    return with_previous_spec(settings)
