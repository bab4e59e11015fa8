"""Where this node is reached, as it tells libp2p programs: to each what means something there, signed."""

from __future__ import annotations

from collections.abc import Iterable

from pychain.libp2p.identity import Identity
from pychain.libp2p.multiaddr import Multiaddr
from pychain.libp2p.records import sealed_record
from pychain.p2p.netaddress import NetAddress


class Whereabouts:
    """New connections tell what is here when they begin; the node changes it when it learns more."""

    def __init__(self, identity: Identity, direct: Iterable[Multiaddr] = (), sequence: int = 0) -> None:
        """direct: where it can be dialled. sequence: of the signed records; later ones have higher numbers."""
        self._identity = identity
        self.direct = tuple(direct)
        self.relayed: tuple[Multiaddr, ...] = ()
        """Addresses that lead through relays."""
        self._sequence = sequence
        self._records: dict[tuple[Multiaddr, ...], bytes] = {}

    @property
    def all(self) -> tuple[Multiaddr, ...]:
        return *self.direct, *self.relayed

    def change(self, direct: tuple[Multiaddr, ...], relayed: tuple[Multiaddr, ...], wall_s: int) -> bool:
        """Set other addresses; whether they are others."""
        if (direct, relayed) == (self.direct, self.relayed):
            return False
        self.direct, self.relayed = direct, relayed
        self._sequence = max(self._sequence, wall_s) + 1
        self._records.clear()
        return True

    def concerning(self, reader: NetAddress) -> tuple[Multiaddr, ...]:
        """The addresses that mean something to a program at that one."""
        return tuple([address for address in self.all if concerns(address, reader)])

    def towards(self, reader: NetAddress) -> tuple[Multiaddr, ...]:
        """The same, but none if all are of the other version of IP, which the program may lack: what it is told
        replaces the address that it has dialled."""
        found = self.concerning(reader)
        other = "ip6" if reader.ip is not None and reader.ip.version == 4 else "ip4"
        return () if all(address.parts[0][0] == other for address in found) else found

    def record(self, addresses: tuple[Multiaddr, ...]) -> bytes:
        """The signed record with some of these addresses; empty for none."""
        if addresses and addresses not in self._records:
            self._records[addresses] = sealed_record(self._identity, self._sequence, addresses)
        return self._records.get(addresses, b"")


def concerns(address: Multiaddr, reader: NetAddress) -> bool:
    """Whether an address means the same to a reader as to us, whatever its transport is."""
    protocol, host = address.parts[0]
    return protocol not in ("ip4", "ip6") or NetAddress(host, 0).concerns(reader)
