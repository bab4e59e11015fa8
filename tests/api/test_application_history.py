"""The comparison of a rebuild with the tables that it replaces."""

import pytest

from pychain.extras.apps.history import History
from pychain.extras.apps.jobs import Discarded
from pychain.extras.apps.storage import Head

DISCARDED_HEADS = [Head(height, b"block %d" % height, b"digest %d" % height) for height in (3, 2, 1)]


@pytest.mark.parametrize(
    ("digests", "has_changed"),
    [
        ({b"block 3": b"digest 3"}, False),
        ({b"block 3": b"other", b"block 2": b"digest 2"}, True),
        ({b"block 2": b"digest 2"}, False),
        ({b"block 2": b"other", b"block 1": b"digest 1"}, True),
    ],
)
def test_digests_are_compared_at_the_newest_common_block(digests: dict[bytes, bytes], has_changed: bool) -> None:
    """`digests` maps the blocks of the active chain to their digests after the rebuild."""
    warnings: list[str] = []
    history = History(digests.get, warnings.append, "the upgrade has changed them")
    history.on_opened(Discarded(DISCARDED_HEADS, has_new_files=True), None)
    history.on_moved(2, first_known_height=0)
    assert history.change is None
    # The worker restarts and no longer knows the discarded tables. The comparison must still happen, and only once.
    history.on_opened(None, None)
    for height in (3, 4):
        history.on_moved(height, first_known_height=0)
    assert (history.change is not None, len(warnings)) == (has_changed, has_changed)
