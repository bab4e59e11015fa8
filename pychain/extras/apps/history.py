"""Compares the results of a rebuild with those of the tables that it replaces.

Two digests are compared at the newest block that the old tables had executed and that is still in the active chain. A
digest covers all earlier blocks, so one comparison is enough.
"""

from collections.abc import Callable, Sequence

from pychain.base.text import shell_path
from pychain.extras.apps.jobs import Discarded, PreviousList
from pychain.extras.apps.storage import Head, Storage

COMPARED_BLOCKS = 100
"""How many digests of discarded tables are kept, because a reorganisation may remove their last blocks meanwhile."""
_OTHER_FILES = (
    "its changed file gives other results for old blocks. Unless it was changed to correct those results, keep the old "
    "file and add the new one as a version from a later height"
)


def explain_upgrade(name: str, *, is_published: bool) -> str:
    """Returns the warning for an application whose old blocks have other results, although its files are the same."""
    if is_published:
        remedy = (
            f"the administrator runs `pychain app export {name} DIR`, and corrects those lines in every version. While "
            "nobody uses the application, the administrator then publishes every version again, the oldest first, with "
            f"`pychain app publish DIR/{name}@HEIGHT.py --height HEIGHT --rewrite`"
        )
    else:
        remedy = "correct those lines in the old files themselves, on every node, and restart the nodes"
    return (
        "old blocks have other results since Python or pychain was upgraded, so rows may be missing. "
        f"`pychain app receipts {name} --status failed` shows the lines that fail now. To get the rows back, {remedy}. "
        "The nodes then warn that changed files give other results, which is intended"
    )


def explain_previous(path: str) -> str:
    """Returns the warning for an application whose `previous` is this path."""
    word = shell_path(path)
    return (
        f"the results of its previous files are gone. `pychain app diff {word}` shows what is gone. If you meant the "
        f"change, as after correcting failed calls, delete that directory. Otherwise `--app {word}` brings it back"
    )


def last_heads(storage: Storage) -> list[Head]:
    """Returns the last blocks of tables that are about to be discarded, newest first."""
    return storage.last_heads(COMPARED_BLOCKS)


class History:
    """The record of an application's earlier results.

    digest_at: returns the present digest after a block, or None if the application has not executed that block.
    warn: writes a warning to the node's log.
    upgrade_warning: the result of `explain_upgrade` for the application.
    """

    def __init__(
        self, digest_at: Callable[[bytes], bytes | None], warn: Callable[[str], None], upgrade_warning: str
    ) -> None:
        self._digest_at = digest_at
        self._warn = warn
        self._upgrade_warning = upgrade_warning
        self._discarded: Discarded | None = None
        self._previous: PreviousList | None = None
        self.is_previous_settled = False
        """Whether the application has reached the last block of the previous list, and was compared with it."""
        self.change: str | None = None
        """The warning if the rebuild has given another digest than the discarded tables had, and otherwise None."""

    def on_opened(self, discarded: Discarded | None, previous: PreviousList | None) -> None:
        """Record what the storage replaces. If the worker was restarted, the storage may have forgotten it already."""
        self._discarded = discarded or self._discarded
        self._previous = previous

    def on_moved(self, height: int, first_known_height: int) -> None:
        """Make the comparisons that are possible now that the application has reached a height.

        first_known_height: the lowest height for which `digest_at` still has an answer.
        """
        discarded, previous = self._discarded, self._previous
        if discarded is not None and (is_equal := self._compare(discarded.heads, height)) is not None:
            self._discarded = None
            if not is_equal:
                self.change = _OTHER_FILES if discarded.has_new_files else self._upgrade_warning
                self._warn(self.change)
        if previous is not None and not self.is_previous_settled and height >= previous.heads[0].height:
            self.is_previous_settled = True
            # Otherwise an earlier run has passed these blocks long ago, and its verdict stands.
            if previous.heads[0].height >= first_known_height:
                previous.settle(is_back=bool(self._compare(previous.heads, height)))
            if (path := self.previous_path(is_stalled=False)) is not None:
                self._warn(explain_previous(path))

    def previous_path(self, *, is_stalled: bool) -> str | None:
        """Returns the directory of the previous list if its results are gone, or a stall keeps them from returning."""
        previous = self._previous
        if previous is None or not (previous.has_other_results or (is_stalled and not self.is_previous_settled)):
            return None
        return previous.locate()

    def _compare(self, heads: Sequence[Head], height: int) -> bool | None:
        """Returns whether the digests are equal, or None if the application has not executed any of these blocks."""
        if height >= heads[0].height:
            for head in heads:
                if (digest := self._digest_at(head.blockhash)) is not None:
                    return digest == head.digest
        return None
