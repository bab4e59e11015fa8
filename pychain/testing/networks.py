"""`Network`, the object through which a test injects faults, advances time, takes snapshots and waits."""

from __future__ import annotations

import os
from collections.abc import Callable, Collection, Iterable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple, overload

from pychain.chain.hashes import HASH_BYTES
from pychain.chain.header import HEADER_BYTES, decode_header
from pychain.chain.spec import ChainSpec
from pychain.client.errors import METHOD_NOT_FOUND
from pychain.daemon.chain_files.format import read_chain, write_chain
from pychain.devnet.links import Quality, check_index, complete_groups
from pychain.system.files import open_input, open_output
from pychain.testing.errors import RpcError, UnansweredError, WaitError
from pychain.testing.fork_tree import collect_tree, render_svg
from pychain.testing.node import Node
from pychain.testing.runtime import WAIT_S, Runtime, World
from pychain.testing.wallet import FEE
from pychain.wallet.keys import DEV_KEY_COUNT

if TYPE_CHECKING:
    from pychain.sim.world import World as Simulation
    from pychain.testing.closed import Administrator

LOAD_AMOUNT = 1_000
OTHER_IMAGE_SUFFIXES = {".png", ".jpg", ".jpeg", ".gif", ".pdf", ".webp"}


class Snapshot(NamedTuple):
    """A saved state of a whole network, for `Network.revert`. `numbers` holds each node's snapshot id."""

    numbers: tuple[int, ...]


class Reorg(NamedTuple):
    """The result of `Network.reorg`.

    blocks: the hashes of the new branch, in ascending height.
    left_out: the txids of the old branch that the new branch does not contain.
    """

    blocks: list[str]
    left_out: list[str]


class Network:
    """A network of nodes for a test, either real processes or simulated.

    Get one from the `pychain_network` fixture or from `pychain.testing.network`. It behaves like a list of `Node`, so
    `net[0]`, `len(net)` and iteration work.
    """

    def __init__(self, runtime: Runtime, admin: Administrator | None = None) -> None:
        self._runtime = runtime
        self._admin = admin
        self._groups: Iterable[Collection[int]] = ()
        """The sides of the current partition."""
        self.nodes = [Node(runtime, index) for index in range(runtime.count)]
        """All nodes, running or not, in index order."""
        for node in self.nodes:
            node.network = self
        self._is_open = True

    # --- the nodes

    @overload
    def __getitem__(self, index: int) -> Node: ...

    @overload
    def __getitem__(self, index: slice) -> list[Node]: ...

    def __getitem__(self, index: int | slice) -> Node | list[Node]:
        return self.nodes[index]

    def __len__(self) -> int:
        return len(self.nodes)

    def __iter__(self) -> Iterator[Node]:
        return iter(self.nodes)

    @property
    def awake(self) -> list[Node]:
        """The nodes that are running and not paused."""
        return [node for node in self.nodes if node.is_awake]

    @property
    def _awake_members(self) -> list[Node]:
        """The nodes that are running, not paused and not revoked."""
        return [node for node in self.awake if self._admin is None or not self._admin.is_revoked(node.index)]

    @property
    def world(self) -> World:
        """`"real"` if the nodes are processes, or `"virtual"` if they are simulated."""
        return self._runtime.world

    @property
    def simulation(self) -> Simulation | None:
        """The simulation behind a virtual network, for tests that inspect the nodes' internals.

        None if the nodes are real.
        """
        return self._runtime.simulation

    @property
    def seed(self) -> int:
        """The seed of a random topology and of `Node.misbehave`. In a virtual network it determines all randomness."""
        return self._runtime.seed

    @property
    def spec(self) -> ChainSpec:
        """The chain spec, which holds the network's consensus parameters."""
        return self._runtime.spec

    @property
    def now_s(self) -> float:
        """A monotonic clock in seconds, for measuring durations. In a virtual network it shows virtual time."""
        return self._runtime.now_s()

    # --- faults

    def partition(self, *groups: Iterable[int]) -> None:
        """Split the network so that nodes reach only the nodes of their own group: `net.partition([0], [1, 2])`.

        Each group is a list of node indexes. Nodes that are in no group form one more group. The call replaces any
        earlier partition, and `heal` undoes it.
        """
        self._groups = complete_groups(groups, len(self))
        self._runtime.partition(self._groups)

    def heal(self) -> None:
        """Remove all partitions and lag. Killed and paused nodes stay killed and paused."""
        self._groups = ()
        self._runtime.heal()

    def revoke(self, index: int) -> None:
        """Revoke the membership of a node in a network that was created with `closed=True`.

        Node 0 publishes the revocation, so it must be running. The call returns when no running node that node 0 can
        reach is still connected to the revoked node. From then on, `wait_converged` leaves that node out.

        Raises ValueError for node 0, which is the administrator, and on an open network.
        """
        admin = self._admin
        if admin is None:
            raise ValueError("this network is open: create it with `closed=True` to revoke a node")
        check_index(index, len(self))
        if index == 0:
            raise ValueError("node 0 is the administrator, and cannot be revoked")
        admin.revoke(self.nodes[0], index)
        side = next((group for group in self._groups if 0 in group), range(len(self)))
        nodes = [node for node in self.awake if node.index in side]
        self.wait(lambda: admin.is_enforced(nodes, index), what=f"the revocation of node {index}")

    def lag(
        self,
        ms: float,
        *,
        jitter: float = 0,
        loss: float = 0,
        bandwidth: int | None = None,
        between: tuple[int, int] | None = None,
        to: int | None = None,
    ) -> None:
        """Slow down links between nodes, replacing their earlier lag. By default all links are affected.

        ms: the one-way delay in milliseconds.
        jitter: the maximum random extra delay in milliseconds.
        loss: the fraction of packets that are lost, 0 to 0.5. TCP retransmits them, so loss only adds delay.
        bandwidth: the limit in bytes per second, or None for no limit.
        between: affect only the link between these two nodes. Nothing happens if they have no link.
        to: affect only the traffic that this node receives.
        """
        for index in (*(between or ()), *(() if to is None else (to,))):
            check_index(index, len(self))
        # `pairs` lists the affected directions as (sender, receiver). None stands for all of them.
        if between is None:
            pairs = None if to is None else [(node.index, to) for node in self.nodes if node.index != to]
        else:
            one, other = between
            pairs = [pair for pair in ((one, other), (other, one)) if to in (None, pair[1])]
        self._runtime.shape(Quality(ms, jitter, loss, bandwidth or 0), pairs)

    def reorg(
        self,
        depth: int,
        add: int = 1,
        drop: Iterable[str] = (),
        replace: Iterable[str] = (),
        on: int | None = None,
    ) -> Reorg:
        """Force a reorganisation: replace the last `depth` blocks with a branch that is at least `add` blocks longer.

        One node mines the branch immediately. The other nodes switch when they receive it, because it has more work.

        drop: txids to leave out of the new branch. These transfers return to the mempool.
        replace: double spends to put in the new branch. Each is a signed transfer in hex, which replaces the transfer
            with the same sender and sequence, or the txid of a transfer, whose sender then pays itself instead. A txid
            works only if the sender is one of the funded wallets 0 to 9.
        on: the index of the node that mines the branch. The default is the first running node.

        Returns the hashes of the new blocks and the txids that were left out.
        """
        node = self._first_awake if on is None else self.nodes[on]
        # An item as long as a hash in hex is a txid. Anything else is a signed transfer already.
        instead = [text if len(text) != 2 * HASH_BYTES else self._sign_double_spend(node, text) for text in replace]
        done = node.call("dev_reorg", depth, add, [*drop], instead)
        return Reorg(done["blocks"], done["left_out"])

    def _sign_double_spend(self, node: Node, txid: str) -> str:
        """Sign a double spend of transfer `txid` that pays the amount back to its sender, with a higher fee.

        Returns the transfer in hex. Raises ValueError if the sender is not a funded development key.
        """
        # True selects the verbose result, with the transfer's decoded fields.
        found = node.call("getrawtransaction", txid, True)
        wallets = {wallet.address: wallet for wallet in map(node.wallet, range(DEV_KEY_COUNT))}
        sender = wallets.get(found.get("sender", ""))
        if sender is None:
            raise ValueError(f"{txid} was not sent by a funded key: sign the double spend yourself")
        return sender.sign(sender, found["amount"], fee=found["fee"] + FEE, sequence=found["sequence"])

    @property
    def _first_awake(self) -> Node:
        """The first node that is running, not paused and not revoked. Raises UnansweredError if there is none."""
        awake = self._awake_members
        if not awake:
            raise UnansweredError("all nodes of the network are killed or paused: restart or resume one")
        return awake[0]

    # --- time and state

    def advance(self, seconds: int) -> None:
        """Move the clocks of all nodes forward by `seconds`, without waiting.

        The clocks of real nodes jump, and keep any offset that `Node.clock` has set. A virtual network simulates
        the whole interval, with all its events. Raises ValueError if `seconds` is negative.
        """
        if seconds < 0:
            raise ValueError(f"cannot advance by {seconds} s: time only goes forward. `node.clock(offset)` can go back")
        self._runtime.advance(seconds)

    def sleep(self, seconds: float) -> None:
        """Let the network run for `seconds`. A virtual network simulates that time as fast as it can.

        Raises ValueError if `seconds` is negative.
        """
        if seconds < 0:
            raise ValueError(f"cannot sleep for {seconds} s: time only goes forward")
        self._runtime.sleep(seconds)

    def snapshot(self) -> Snapshot:
        """Save the chain, mempool and clock of every node. Pass the result to `revert` to restore them."""
        return Snapshot(tuple([node.call("dev_snapshot") for node in self.nodes]))

    def revert(self, snapshot: Snapshot) -> None:
        """Restore every node to `snapshot`, and reconnect the nodes. A snapshot can be used only once.

        Raises ValueError if the snapshot was already used, or if a node has been restarted since it was taken.
        """
        reverted = [node.call("dev_revert", number) for node, number in zip(self.nodes, snapshot.numbers, strict=True)]
        # Reconnect only after every node has reverted. Otherwise a reverted node would download the discarded blocks
        # again from a peer.
        for node in self.nodes:
            node.call("setnetworkactive", True)
        if not all(reverted):
            raise ValueError("this snapshot was used already, or a node has been restarted since")

    def save(self, path: str | os.PathLike[str]) -> None:
        """Write the active chain of the first running node to a file that `start_from` and `pychain chain import` can
        read.
        """
        node = self._first_awake
        hashes = (node.call("getblockhash", height) for height in range(1, node.tip.height + 1))
        with open_output(Path(path)) as out:
            # Verbosity 0 returns the raw block in hex.
            write_chain(out, self.spec.genesis_hash, (bytes.fromhex(node.call("getblock", each, 0)) for each in hashes))

    def start_from(self, path: str | os.PathLike[str]) -> None:
        """Load a chain file written by `save` or `pychain chain export`, and wait until all running nodes have the same
        tip.

        Clocks that are behind the last block's timestamp are moved forward. Raises ValueError if a block is rejected.
        """
        with open_input(Path(path)) as source:
            blocks = [*read_chain(source, self.spec.genesis_hash, self.spec.largest_block_bytes)]
        latest = decode_header(blocks[-1][:HEADER_BYTES]).time if blocks else 0
        # A node rejects blocks that are too far in its future. The template's `maxtime` is the node's clock plus
        # max_future_s.
        for node in self.awake:
            now = node.call("getblocktemplate")["maxtime"] - self.spec.max_future_s
            node.clock(max(0, latest - now))
        for height, raw in enumerate(blocks, 1):
            if (reason := self._first_awake.call("submitblock", raw.hex())) not in (None, "duplicate"):
                raise ValueError(f"{path}: block {height} is refused: {reason}")
        self.wait_converged()

    # --- waiting

    def wait(self, condition: Callable[[], Any], timeout: float = WAIT_S, what: str = "") -> None:
        """Let the network run until `condition()` returns a true value.

        timeout: the limit in seconds. A virtual network counts virtual seconds.
        what: a description of the condition, for the error message.

        Raises WaitError on timeout. Its message includes each node's tip and last log lines.
        """
        if not self._runtime.wait(lambda: bool(condition()), timeout):
            text = f"timed out after {timeout:g} s waiting for {what or 'the condition'}\n{self.describe()}"
            raise WaitError(text, self)

    def wait_converged(self, timeout: float = WAIT_S) -> None:
        """Wait until all running nodes that are not revoked have the same tip. Raises WaitError after `timeout` s."""
        self.wait(lambda: len({node.tip for node in self._awake_members}) <= 1, timeout, "one tip for all")

    # --- checks and load

    def supply_is_exact(self) -> bool:
        """Returns True if, on every running node, the balances add up to the issued supply, and nodes with the same tip
        have the same state hash.

        Nodes of version 0.2.0 are skipped because they have no `getstatehash`.
        """
        states = [state for node in self.awake if (state := _read_state_hash(node)) is not None]
        by_tip = {state["bestblock"]: state["statehash"] for state in states}
        return all(
            state["supply"] == state["issued"] and state["statehash"] == by_tip[state["bestblock"]] for state in states
        )

    def load(self, tps: float, seconds: float = 1.0) -> list[str]:
        """Send `tps` transfers per second for `seconds`, and return their txids.

        The funded wallets take turns, each paying the next one, and are spread over the running nodes. Raises RpcError
        if a node rejects a transfer, and UnansweredError if no node is running.
        """
        txids = []
        for number in range(round(tps * seconds)):
            awake = self._awake_members
            if not awake:
                raise UnansweredError("no node is running, so no transfer can be sent: restart or resume one")
            # A key stays with its node, which knows its pending transfers.
            node = awake[number % DEV_KEY_COUNT % len(awake)]
            payer, payee = node.wallet(number % DEV_KEY_COUNT), node.wallet((number + 1) % DEV_KEY_COUNT)
            txids.append(payer.send(payee, LOAD_AMOUNT))
            self.sleep(1 / tps)
        return txids

    # --- for people

    def draw(self, path: str | os.PathLike[str]) -> None:
        """Write an SVG image of the fork tree that shows which nodes are on which tip.

        Raises ValueError if `path` has the extension of another image format, such as `.png`.
        """
        if (suffix := Path(path).suffix.lower()) in OTHER_IMAGE_SUFFIXES:
            raise ValueError(f"the picture is SVG, not {suffix}: name the file {Path(path).with_suffix('.svg').name}")
        Path(path).write_text(self._repr_html_(), "utf-8")

    def _repr_html_(self) -> str:
        """Returns the fork tree as SVG, which notebooks display."""
        return render_svg(collect_tree(self.awake))

    def describe(self, log_lines: int = 3) -> str:
        """Returns a text with each node's tip, peer count and last `log_lines` log lines, for a test's failure
        message.
        """
        lines = [f"world: {self.world}" + (f", seed {self.seed}" if self.world == "virtual" else "")]
        for node in self.nodes:
            lines.append(f"node {node.index}: {self._describe_node(node)}")
            lines += [f"    {line}" for line in self._runtime.log(node.index, log_lines)]
        return "\n".join(lines)

    def _describe_node(self, node: Node) -> str:
        """Describe the node's tip and peer count in one line, or why they are unavailable."""
        if not node.is_awake:
            return "down or paused"
        try:
            tip, peers = node.tip, node.call("getconnectioncount")
        except (RpcError, UnansweredError) as error:
            return f"no answer: {error}"
        return f"height {tip.height}, {tip.hash[:16]}, {peers} peers"

    def close(self) -> None:
        """Shut down the network. Real nodes are reset and kept for the next test. Calling it again does nothing."""
        if self._is_open:
            self._is_open = False
            self._runtime.close()

    def __enter__(self) -> Network:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __repr__(self) -> str:
        tips = {node.tip for node in self.awake}
        return f"<Network of {len(self)} {self.world} nodes, {len(tips)} tip{'s' * (len(tips) != 1)}>"


def _read_state_hash(node: Node) -> dict[str, Any] | None:
    """Returns the node's `getstatehash` result, or None if the node is too old to have that method."""
    try:
        state: dict[str, Any] = node.call("getstatehash")
    except RpcError as error:
        if error.code == METHOD_NOT_FOUND:
            return None
        raise
    return state
