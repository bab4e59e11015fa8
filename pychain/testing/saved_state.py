"""The part of a network's snapshot that `dev_snapshot` leaves out: how the nodes mine, and whom they connect to.

Each `restore_` method makes calls only for what has changed, so a miner that the test has left alone keeps its pace.
"""

from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple

from pychain.testing.errors import RpcError

if TYPE_CHECKING:
    from pychain.testing.networks import Network
    from pychain.testing.node import Node

_DIAL_S = 0.01
"""The time in which a dial to a node on this machine ends. It must meet networking that is off, or it would stay."""


class _Mining(NamedTuple):
    """How a node mines by itself: the address of `setmining`, and the parameters of `dev_automine`."""

    address: str | None
    automine: tuple[str | float, str | None]


class SavedState:
    """The state of a network's links and nodes at one moment. Raises UnansweredError if a node is down or paused."""

    def __init__(self, net: Network) -> None:
        self._runtime = net._runtime
        self._nodes = [*net.nodes]
        infos = [node.call("getnetworkinfo") for node in self._nodes]
        self._online = [node for node, info in zip(self._nodes, infos, strict=True) if info["networkactive"]]
        self._manual_peers: list[list[str]] = [info["addednodes"] for info in infos]
        self._bans = [_read_bans(node) for node in self._nodes]
        self._mining = [_read_mining(node) for node in self._nodes]
        self._links = frozenset(self._runtime.links)
        self.revoked = frozenset(() if net._admin is None else net._admin.manifest.revoked)
        """The names of the revoked members. Nothing can restore them."""
        self.restore_clocks = self._runtime.save_clocks()

    def restore_mining(self, present: SavedState) -> None:
        """Make each running node mine as it did. `present` says how the nodes mine now."""
        for node, saved, now in zip(self._nodes, self._mining, present._mining, strict=True):
            if node.is_awake and now.address != saved.address:
                node.call("setmining", saved.address)
            if node.is_awake and now.automine != saved.automine:
                node.call("dev_automine", *saved.automine)

    def restore_peers(self) -> None:
        """Restore the topology, the manual peers and the bans. Networking must be off, and the clocks restored."""
        for pair in sorted(self._links ^ self._runtime.links):
            self._runtime.set_link(pair, pair in self._links)
        for node, manual_peers, bans in zip(self._nodes, self._manual_peers, self._bans, strict=True):
            _set_manual_peers(node, manual_peers)
            _set_bans(node, bans)

    def restore_networking(self) -> None:
        """Switch networking on again on the running nodes that had it."""
        for node in self._online:
            if node.is_awake:
                node.call("setnetworkactive", True)


def _read_mining(node: Node) -> _Mining:
    automine = node.call("dev_automine")
    mode = automine["interval"] or automine["mode"]
    return _Mining(node.call("getmininginfo").get("miningaddress"), (mode, automine["address"]))


def _read_bans(node: Node) -> dict[str, int]:
    """Returns the Unix time at which each subnet's ban ends."""
    return {ban["address"]: ban["banned_until"] for ban in node.call("listbanned")}


def _set_bans(node: Node, bans: dict[str, int]) -> None:
    if _read_bans(node) != bans:
        node.call("clearbanned")
        for subnet, until_s in bans.items():
            with suppress(RpcError):  # a real clock keeps running, so the ban may be over by now
                node.call("setban", subnet, "add", until_s, True)


def _set_manual_peers(node: Node, wanted: list[str]) -> None:
    present = [each["addednode"] for each in node.call("getaddednodeinfo")]
    for address in present:
        if address not in wanted:
            node.call("addnode", address, "remove")
            node.network._runtime.sleep(_DIAL_S)
    for address in wanted:
        if address not in present:
            node.rpc.addnode(address, "add", quiet=True)  # like a link, which a partition may cut without a warning
