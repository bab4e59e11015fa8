"""The part of upgrade signalling that serves peers of versions 0.2 and 0.3.

Both versions treat the optional mark for shared accounts differently from later ones. Version 0.2 also lists no
upgrades and cannot read ours, so a goodbye is the only warning that its operator sees.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from msgspec import Struct

from pychain.base.rolling import drop_oldest
from pychain.base.time import NS, Now
from pychain.base.warnings import NodeWarning, WarningCode
from pychain.chain.upgrades import UpgradeDigest, Upgrades
from pychain.ledger.legacy_rules import LegacyRules
from pychain.p2p.messages import MEMBER_VALUE, GoodbyeCode, Hello

MARK_NAME: Final = "shared_accounts_mark"
"""The name of the value in hello that distinguishes later versions from 0.3, which lists the same mark."""
FAREWELL_BLOCKS: Final = 1_000
"""From this many blocks before an upgrade, peers that list no upgrades get a goodbye, because they log its text."""
FAREWELL_NS: Final = 86_400 * NS
"""The minimum time between two such goodbyes to one host. The host may reconnect at once."""
MAX_FAREWELL_HOSTS: Final = 1_000
"""The most hosts whose last goodbye is remembered."""


class OldVersion(Struct, frozen=True):
    """The signs of an old version in a peer's hello.

    is_strict: whether the peer activates shared accounts at our `shared_accounts_mark`, as version 0.3 does.
    lacks_mark: whether the peer knows neither shared accounts nor their mark, as version 0.2.
    is_silent: whether the peer may be too old to read upgrades, as it lists none and is no closed network's member.
    """

    is_strict: bool
    lacks_mark: bool
    is_silent: bool


def detect_old_version(hello: Hello, ours: Upgrades, theirs: Sequence[UpgradeDigest]) -> OldVersion:
    """Returns the signs of an old version. `theirs` are the upgrades that `hello` lists."""
    # `mark` holds the upgrade at the height of `shared_accounts_mark`, if this network has one.
    mark = [line for line in ours.adopted if line.height == ours.shared_accounts_mark]
    has_mark = bool(mark) and mark[0] in theirs
    return OldVersion(
        is_strict=has_mark and MARK_NAME not in hello.named,
        lacks_mark=bool(mark) and not has_mark,
        is_silent=not theirs and MEMBER_VALUE not in hello.named,
    )


class LegacyUpgrades:
    """Warns the operators on both sides if a peer is too old to follow the chain."""

    def __init__(self, rules: LegacyRules, hang_up: Callable[[int, GoodbyeCode, str], None]) -> None:
        """`hang_up` sends a goodbye to a peer and disconnects it."""
        self._rules = rules
        self._hang_up = hang_up
        self._goodbye_ns: dict[str, int] = {}
        """When a host last got a goodbye ahead of an upgrade, in monotonic ns."""

    def announce_upgrade(self, peer_id: int, host: str, height: int, next_height: int, now: Now) -> None:
        """Send a goodbye about the upgrade at `height`, if that is near and the host has had none in the last day."""
        if height > next_height + FAREWELL_BLOCKS:
            return
        if now.mono_ns < self._goodbye_ns.get(host, -FAREWELL_NS) + FAREWELL_NS:
            return
        self._goodbye_ns[host] = now.mono_ns
        drop_oldest(self._goodbye_ns, keep=MAX_FAREWELL_HOSTS)
        when = f"the rules of this network change at block {height}, in {height - next_height + 1} blocks"
        self._hang_up(peer_id, GoodbyeCode.OTHER_RULES, f"{when}: get its new chain spec, and update")

    def warnings(self, peers: Sequence[OldVersion], near: int) -> list[NodeWarning]:
        """Returns the warnings about peers that reject the active chain, or will do so up to the height `near`."""
        of_0_3 = sum([each.is_strict for each in peers])
        of_0_2 = sum([each.lacks_mark and each.is_silent for each in peers])
        return [NodeWarning(WarningCode.OTHER_RULES, text) for text in self._rules.peer_warnings(of_0_3, of_0_2, near)]
