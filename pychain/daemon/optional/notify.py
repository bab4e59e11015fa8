"""Runs the operator's `blocknotify` and `walletnotify` commands."""

from __future__ import annotations

from typing import TYPE_CHECKING

from pychain.daemon.datadir import Ready
from pychain.daemon.notify import Notifier
from pychain.daemon.notify_backlog import load_backlog, save_backlog
from pychain.daemon.service import Service

if TYPE_CHECKING:
    from pychain.daemon.daemon import Daemon


class NotifyService(Service):
    """Listens from before the node's first event until after its last one.

    Commands start only while the API is served, because most of them call it.
    """

    async def load(self, daemon: Daemon) -> None:
        options, watched = self.settings.options, self.settings.watched
        backend, keep_unread = daemon.runtime.backend, daemon.runtime.engine.pruner.keep_unread
        notifier = self._notifier = Notifier(
            backend,
            options.blocknotify,
            options.walletnotify,
            watched,
            options.notify_timeout_s,
            keep_unread,
            daemon.controls.stop_wanted.is_set,
        )
        notifier.pause()
        if daemon.controls.is_embedded:
            self.stack.callback(notifier.kill_commands)
            self.stack.push_async_callback(notifier.end_commands)
        self.stack.callback(notifier.close)
        if options.walletnotify is not None:
            # The blocks are claimed before the node can prune them. The file stays until its work is done, so that it
            # survives a crash.
            notifier.restore(load_backlog(self.settings.datadir), on_caught_up=self._save)
            self.stack.callback(self._save)  # runs after the node's last commit

    async def serve(self, ready: Ready) -> Ready:
        self.stack.callback(self._notifier.pause)
        self._notifier.resume()
        return ready

    def _save(self) -> None:
        save_backlog(self.settings.datadir, self._notifier.backlog())
