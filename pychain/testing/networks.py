"""A test's network: its faults, its clock, its snapshots, and what a test waits for."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple, overload

from pychain.chain.hashes import HASH_BYTES
from pychain.chain.header import HEADER_BYTES, decode_header
from pychain.chain.spec import ChainSpec
from pychain.daemon.chain_file import read_chain, write_chain
from pychain.devnet.links import Quality, check_index, complete
from pychain.system.files import open_input, written
from pychain.testing.errors import RpcError, UnansweredError, WaitError
from pychain.testing.node import Node
from pychain.testing.picture import svg, tree_of
from pychain.testing.runtime import WAIT_S, Runtime, World
from pychain.testing.wallet import FEE
from pychain.wallet.keys import DEV_KEYS

if TYPE_CHECKING:
    from pychain.sim.world import World as Simulation

LOAD_AMOUNT = 1_000
OTHER_PICTURES = {".png", ".jpg", ".jpeg", ".gif", ".pdf", ".webp"}
METHOD_NOT_FOUND = -32601


class Snapshot(NamedTuple):
    """The state of a whole network: each node's number of its own."""

    numbers: tuple[int, ...]


class Reorg(NamedTuple):
    """A reorganisation: the hashes of the new branch, the lowest first, and the txids that are not on it."""

    blocks: list[str]
    left_out: list[str]


class Network:
    """Some connected nodes. `net[0]`, `len(net)` and iteration work as with a list."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self.nodes = [Node(runtime, index) for index in range(runtime.count)]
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
        """The nodes that run and are not paused."""
        return [node for node in self.nodes if node.is_awake]

    @property
    def world(self) -> World:
        """Where it runs: `real` or `virtual`."""
        return self._runtime.world

    @property
    def simulation(self) -> Simulation | None:
        """The simulation behind a virtual network, for tests that look into nodes; None for real nodes."""
        return self._runtime.simulation

    @property
    def seed(self) -> int:
        """The source of all chance in the virtual world."""
        return self._runtime.seed

    @property
    def spec(self) -> ChainSpec:
        """The rules of the network."""
        return self._runtime.spec

    @property
    def now_s(self) -> float:
        """Seconds since some moment, in the time of its world."""
        return self._runtime.now_s()

    # --- faults

    def partition(self, *groups: Iterable[int]) -> None:
        """Let only the nodes of a group reach each other; nodes that no group names are one more group."""
        self._runtime.partition(complete(groups, len(self)))

    def heal(self) -> None:
        """Let all links work again, without delay. Killed and paused nodes stay so."""
        self._runtime.heal()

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
        """Delay what is sent on all links, or on the one between two nodes; `to` one of them only what it receives.
        Nodes without a link have nothing to delay.

        ms, jitter: in each direction. loss: share of packets that TCP sends again. bandwidth: bytes per second."""
        for index in (*(between or ()), *(() if to is None else (to,))):
            check_index(index, len(self))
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
        """Replace the last `depth` blocks by a real competing branch that is `add` blocks longer.

        It is mined at once by one node (`on`), and the others follow, since it has more work. Transfers whose txids are
        in `drop` wait in the mempool again. `replace`: signed transfers in hex that take the place of those with the
        same sender and sequence, or txids: then the sender, a funded key, pays itself instead.
        """
        node = self._speaker if on is None else self.nodes[on]
        instead = [text if len(text) != 2 * HASH_BYTES else self._take_back(node, text) for text in replace]
        done = node.call("dev_reorg", depth, add, [*drop], instead)
        return Reorg(done["blocks"], done["left_out"])

    def _take_back(self, node: Node, txid: str) -> str:
        """A double spend of a transfer: the same coins to their own sender."""
        found = node.call("getrawtransaction", txid, True)
        wallets = {wallet.address: wallet for wallet in map(node.wallet, range(DEV_KEYS))}
        sender = wallets.get(found.get("sender", ""))
        if sender is None:
            raise ValueError(f"{txid} was not sent by a funded key: sign the double spend yourself")
        return sender.sign(sender, found["amount"], fee=found["fee"] + FEE, sequence=found["sequence"])

    @property
    def _speaker(self) -> Node:
        """The first node that can be asked."""
        awake = self.awake
        if not awake:
            raise UnansweredError("no node of the network runs")
        return awake[0]

    # --- time and state

    def advance(self, seconds: int) -> None:
        """Let the clocks of all nodes show a later time. In the virtual world that time passes, with all its events."""
        if seconds < 0:
            raise ValueError("time only goes forward; `node.clock(offset)` also sets a clock back")
        self._runtime.advance(seconds)

    def sleep(self, seconds: float) -> None:
        """Let time pass: real time in the real world, none in the virtual one."""
        if seconds < 0:
            raise ValueError("time only goes forward")
        self._runtime.sleep(seconds)

    def snapshot(self) -> Snapshot:
        """The state of all nodes: chains, pending transfers and clocks."""
        return Snapshot(tuple([node.call("dev_snapshot") for node in self.nodes]))

    def revert(self, snapshot: Snapshot) -> None:
        """Return all nodes to a snapshot, which is used up, and connect them again. ValueError if it is not known."""
        reverted = [node.call("dev_revert", number) for node, number in zip(self.nodes, snapshot.numbers, strict=True)]
        for node in self.nodes:
            node.call("setnetworkactive", True)
        if not all(reverted):
            raise ValueError("this snapshot was used already, or a node has been restarted since")

    def save(self, path: str | os.PathLike[str]) -> None:
        """Write the chain to a file, for `start_from` and `pychain chain import`."""
        node = self._speaker
        hashes = (node.call("getblockhash", height) for height in range(1, node.tip.height + 1))
        with written(Path(path)) as out:
            write_chain(out, self.spec.genesis_hash, (bytes.fromhex(node.call("getblock", each, 0)) for each in hashes))

    def start_from(self, path: str | os.PathLike[str]) -> None:
        """Give all nodes the chain of a file that `save` or `pychain chain export` wrote. Clocks that are behind it are
        set forward. ValueError if a node refuses a block."""
        with open_input(Path(path)) as source:
            blocks = [*read_chain(source, self.spec.genesis_hash, self.spec.largest_block_bytes)]
        latest = decode_header(blocks[-1][:HEADER_BYTES]).time if blocks else 0
        for node in self.awake:
            now = node.call("getblocktemplate")["maxtime"] - self.spec.max_future_s
            node.clock(max(0, latest - now))
        for height, raw in enumerate(blocks, 1):
            if (reason := self._speaker.call("submitblock", raw.hex())) not in (None, "duplicate"):
                raise ValueError(f"{path}: block {height} is refused: {reason}")
        self.wait_converged()

    # --- waiting

    def wait(self, condition: Callable[[], Any], timeout: float = WAIT_S, what: str = "") -> None:
        """Let time pass until a condition holds. WaitError with the state of the network if it does not in time."""
        if not self._runtime.wait(lambda: bool(condition()), timeout):
            text = f"{what or 'the condition'} did not come within {timeout:g} s\n{self.describe()}"
            raise WaitError(text, self)

    def wait_converged(self, timeout: float = WAIT_S) -> None:
        """Wait until all nodes that run have the same tip."""
        self.wait(lambda: len({node.tip for node in self.awake}) <= 1, timeout, "one tip for all")

    # --- checks and load

    def supply_is_exact(self) -> bool:
        """Whether on each node all accounts together hold what the rules have issued, and nodes with the same tip have
        the same state. Nodes of version 0.2.0 cannot tell, and are left out."""
        states = [state for node in self.awake if (state := _state_of(node)) is not None]
        by_tip = {state["bestblock"]: state["statehash"] for state in states}
        return all(
            state["supply"] == state["issued"] and state["statehash"] == by_tip[state["bestblock"]] for state in states
        )

    def load(self, tps: float, seconds: float = 1.0) -> list[str]:
        """Pay from each funded key to the next, through all nodes in turn, at this rate for this time. Returns the
        txids; RpcError if a node refuses one."""
        txids = []
        for number in range(round(tps * seconds)):
            awake = self.awake
            node = awake[number % DEV_KEYS % len(awake)]  # a key stays with its node, which knows its pending transfers
            payer, payee = node.wallet(number % DEV_KEYS), node.wallet((number + 1) % DEV_KEYS)
            txids.append(payer.send(payee, LOAD_AMOUNT))
            self.sleep(1 / tps)
        return txids

    # --- for people

    def draw(self, path: str | os.PathLike[str]) -> None:
        """Write a picture of the fork tree and of who is on which tip, as SVG. ValueError for another kind of file."""
        if (suffix := Path(path).suffix.lower()) in OTHER_PICTURES:
            raise ValueError(f"the picture is SVG, not {suffix}: name the file {Path(path).with_suffix('.svg').name}")
        Path(path).write_text(self._repr_html_(), "utf-8")

    def _repr_html_(self) -> str:
        """The same picture, for notebooks."""
        return svg(tree_of(self.awake))

    def describe(self, log_lines: int = 3) -> str:
        """Each node's tip and last log lines, for the message of a failed test."""
        lines = [f"world: {self.world}" + (f", seed {self.seed}" if self.world == "virtual" else "")]
        for node in self.nodes:
            lines.append(f"node {node.index}: {self._state(node)}")
            lines += [f"    {line}" for line in self._runtime.log(node.index, log_lines)]
        return "\n".join(lines)

    def _state(self, node: Node) -> str:
        if not node.is_awake:
            return "down or paused"
        try:
            tip, peers = node.tip, node.call("getconnectioncount")
        except (RpcError, UnansweredError) as error:
            return f"no answer: {error}"
        return f"height {tip.height}, {tip.hash[:16]}, {peers} peers"

    def close(self) -> None:
        """End the network, or give its nodes back for the next test."""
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


def _state_of(node: Node) -> dict[str, Any] | None:
    try:
        state: dict[str, Any] = node.call("getstatehash")
    except RpcError as error:
        if error.code == METHOD_NOT_FOUND:
            return None
        raise
    return state
