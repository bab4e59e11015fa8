"""The nodes as a history uses them.

One node is the *leader*. It has the best chain, so it mines, takes the payers' transfers, and is read by statements.
While the network is whole, all nodes have the leader's tip after each call of `mine`. That is why no block can cause a
reorganisation that the history has not drawn.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from random import Random
from typing import Any

from pychain.chain.hashes import hash_hex
from pychain.system.thread_lock import Lock
from pychain.testing.changes import Changes, SignedTransfer
from pychain.testing.errors import RpcError, UnansweredError, WaitError
from pychain.testing.histories.journal import Journal, Step
from pychain.testing.histories.view import ChainView
from pychain.testing.node import Node

RELAY_S = 0.2
"""How long to wait for the mempools to agree. After a partition, they may never do so."""
_COUNTED_REQUESTS = {
    "total": Step.REQUEST,
    "failed": Step.FAILED_CALL,
    "cut": Step.LOST_ANSWER,
    "delayed": Step.SLOW_CALL,
    "stale": Step.OLD_ANSWER,
}
"""The steps, by the fields of `dev_requests`."""


class Nodes:
    """used: the nodes that the programs are known to use. The first one leads while it can."""

    def __init__(self, used: Sequence[Node], journal: Journal) -> None:
        self._used = [*dict.fromkeys(used)]
        self._journal = journal
        self.network = used[0].network
        self.leader = used[0]
        self.changes = Changes(lambda index, *call: self.network[index].call(*call), lambda: len(self.network))
        self._view = ChainView(hash_hex(self.network.spec.genesis_hash))
        self.is_whole = True
        self.new_requests = 0
        """How many of the programs' requests have not repeated an earlier one."""
        self._request_counts: dict[Node, Counter[str]] = {}
        self._counting = Lock()

    def check_whole(self) -> None:
        """Raises ValueError unless the history alone decides which blocks the nodes have."""
        network = self.network
        if len(network._awake_members) < len(network) or network._groups:
            raise ValueError("a history needs a whole network: end the test's own partitions, pauses and kills first")
        if mining := self.changes.automatic_mining(range(len(network))):
            raise ValueError(
                f"a history mines its own blocks, so turn off the automatic mining of node {mining[0].node}"
            )
        network.wait_converged()

    def draw_used(self, draw: Random) -> Node:
        """Returns a node that a program uses."""
        return draw.choice(self._used)

    def draw_other(self, draw: Random, node: Node) -> Node:
        return draw.choice([each for each in self.network if each is not node])

    @contextmanager
    def divided(self, leader: Node) -> Iterator[None]:
        """Let `leader` lead during a block in which some nodes are cut off or down. The block must bring them back."""
        self.leader, self.is_whole = leader, False
        try:
            yield
        finally:
            self.leader, self.is_whole = self._used[0], True
        self.network.wait_converged()

    @contextmanager
    def partitioned(self, lone: Node, leader: Node) -> Iterator[None]:
        """Cut one node off from all others during the block."""
        with self.divided(leader):
            self.network.partition([lone], reset=True)
            try:
                yield
            finally:
                self.network.heal()

    # --- blocks and transfers

    def call(self, method: str, *params: Any) -> Any:
        return self.leader.call(method, *params)

    def read_chain(self) -> ChainView:
        """Returns the leader's chain. While the only node is down, that is the chain at its kill."""
        try:
            self._view.update(self.call)
        except UnansweredError:
            if self.is_whole:
                raise
        return self._view

    def mine(self, count: int, to: str, txs: Sequence[str] | None = None, on: Node | None = None) -> int:
        """Mine blocks, and return the new height. `txs` is as in `Node.mine`, and `on` replaces the leader."""
        node = on or self.leader
        node.mine(count, to, txs)
        self._journal.counts[Step.BLOCK] += count
        if self.is_whole:
            self.network.wait_converged()
        return node.tip.height

    def await_relay(self) -> None:
        """Give the programs' transfers the time to reach the leader."""
        if self.is_whole and len(self.network) > 1:
            with suppress(WaitError):
                self.network.wait_converged(RELAY_S, mempools=True)

    def list_pending(self) -> list[SignedTransfer]:
        """Returns the leader's pending transfers, in an order in which they are valid."""
        self.await_relay()
        found = []
        for txid in self.call("getrawmempool"):
            with suppress(RpcError):  # the program has replaced it meanwhile
                found.append(SignedTransfer.from_json(self.call("getrawtransaction", txid, True)))
        return sorted(found, key=lambda each: (each.sender, each.sequence))

    def list_transfers(self, blocks: Sequence[str]) -> list[SignedTransfer]:
        transactions = [each for block in blocks for each in self.call("getblock", block, 2)["tx"][1:]]
        return [*map(SignedTransfer.from_json, transactions)]

    def list_last_blocks(self, count: int) -> list[str]:
        """Returns the hashes of the leader's last blocks, lowest first."""
        height = self.leader.tip.height
        return [self.call("getblockhash", each) for each in range(height - count + 1, height + 1)]

    # --- the programs' requests

    def count_requests(self, *, forget: bool = False) -> None:
        """Add the requests since the last call to the journal and to `new_requests`.

        forget: let a request be new again if it repeats an earlier one, as those of a restarted program do.
        """
        with self._counting:
            for node in self.network.awake:
                with suppress(UnansweredError):  # another thread is killing it
                    counts = Counter[str](node.call("dev_requests", forget))
                    added = counts - self._request_counts.get(node, counts)
                    self._request_counts[node] = counts
                    self.new_requests += added["new"]
                    self._journal.counts.update({step: added[field] for field, step in _COUNTED_REQUESTS.items()})

    def kill(self, node: Node) -> None:
        self.count_requests()
        self.read_chain()
        node.kill()

    def restart(self, node: Node) -> None:
        with self._counting:
            node.restart()
            self._request_counts[node] = Counter()
        self.count_requests()
