"""The spies of `simulate.py --spies`, who guess that a transfer began at the node from which they get it first."""

from __future__ import annotations

import random
from collections.abc import Mapping

from pychain.chain.transaction import transaction_ids
from pychain.node.config import NodeConfig
from pychain.p2p import messages
from pychain.p2p.limits import MAX_MANUAL
from pychain.p2p.messages import Fields, Inv, Kind, Txs
from pychain.sim.host import Host
from pychain.sim.participants.participant import Participant
from pychain.sim.world import World

COLLUDING_SHARE = 10
"""One in this many nodes colludes."""
CONNECTING_S = 20
MOVE_S = 10
"""The seconds after which the payers move to other nodes, so that the result does not depend on a few positions."""


class Colluder(Participant):
    """An ordinary node that reports which peer has shown it each transfer."""

    name = "colluder"

    def __init__(self, spies: Spies) -> None:
        self._spies = spies

    def started(self) -> None:
        self._spies.names.add(self.host.name)

    def received(self, peer: str, message: Fields) -> None:
        if isinstance(message, Txs):
            self._spies.report(peer, transaction_ids(message.transactions))
        elif isinstance(message, Inv) and message.kind is Kind.TRANSACTION:
            self._spies.report(peer, list(message.hashes))


class Listener(Colluder):
    """A spy that passes no transfer on."""

    name = "listener"

    def outgoing(self, peer: str, message: Fields) -> Fields | None:
        return None if isinstance(message, (Inv, Txs)) else message


class Spies:
    """All spies of one kind, or none if the kind is None."""

    def __init__(self, kind: str | None) -> None:
        self._kind = kind
        self._guesses: dict[bytes, str] = {}
        self.names: set[str] = set()

    def colluder(self, number: int) -> Colluder | None:
        """Returns the participant for a node, or None if the node does not collude."""
        is_spy = self._kind == "colluding" and number % COLLUDING_SHARE == COLLUDING_SHARE // 2
        return Colluder(self) if is_spy else None

    def connect_listeners(self, world: World) -> None:
        """Connect listeners to every node. The nodes have found their peers by now, so none dials a listener."""
        if self._kind != "listening":
            return
        names, listeners = list(world.hosts), []
        # A node with longer delays offers no fast links.
        for trickle in (1, 2):
            for start in range(0, len(names), MAX_MANUAL):
                config, listener = NodeConfig(world.rulebook, trickle=trickle), Listener(self)
                world.add(f"spy{len(listeners)}", names[start:][:MAX_MANUAL], config=config, participant=listener)
                listeners.append(listener)
        world.start()
        world.run_for(CONNECTING_S)
        if hasattr(messages, "FastLink"):  # older checkouts have no fast links
            for listener in listeners:
                for peer in listener.host.peers:
                    listener.host.send(peer, messages.FastLink())

    def choose_payers(self, world: World, hosts: list[Host]) -> list[Host]:
        """Returns the hosts through which to pay. If there are spies, the list is shuffled every `MOVE_S`."""
        payers, draw = [host for host in hosts if host.name not in self.names], random.Random(1)

        def move() -> None:
            draw.shuffle(payers)
            world.heap.after(MOVE_S * 10**9, move)

        if self._kind is not None:
            move()
        return payers

    def report(self, peer: str, txids: list[bytes]) -> None:
        if peer not in self.names:
            for txid in txids:
                self._guesses.setdefault(txid, peer)

    def share_guessed(self, origins: Mapping[bytes, str]) -> float | None:
        """Returns the share of the transfers seen whose origin was guessed, or None if the spies have seen none."""
        right = [origins[txid] == guess for txid, guess in self._guesses.items()]
        return sum(right) / len(right) if right else None
