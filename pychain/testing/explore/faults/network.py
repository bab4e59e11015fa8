"""A virtual network that places the faults among the test's steps.

A step is a call of the test that pays or mines. Most faults begin and end within a step. A *lasting* fault stays until
the test next changes anything but the mempool, and it fits only if the test does so.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING, Any, cast

from pychain.chain.hashes import hash_hex
from pychain.chain.transaction import Transfer
from pychain.client import Event
from pychain.devnet.keys import node_address
from pychain.devnet.links import Quality
from pychain.sim.world import World
from pychain.testing.changes import Changes, Mining
from pychain.testing.explore.faults import kinds
from pychain.testing.explore.faults.calls import CallFaults
from pychain.testing.explore.faults.injection import Injection, Place
from pychain.testing.explore.faults.scripts import Script
from pychain.testing.explore.network import READS, ExploredNetwork
from pychain.testing.explore.timing import GRACE_S, line_in_test
from pychain.testing.runtime import CALL_TIMEOUT_S, Tip
from pychain.testing.virtual import VirtualNetwork

if TYPE_CHECKING:
    from pychain.testing.peer_connections import Hear, Line

FIRST_FEW = 3
"""How many blocks and waits of one step get a fault. The last block of a `mine` gets one too."""
AUTOMATIC = "automatic"
"""Marks a fault of a block that a node has mined by itself."""
STRANGER = 999
"""The number of the node whose key mines a block that will be undone."""
_UNDONE_TRANSFERS = {
    kinds.UNDONE_BLOCK: "the same transfers",
    kinds.OTHER_TXID: "other txids for the same payments",
    kinds.MISSED_BLOCK: "none of the pending transfers",
}
"""What the block that will be undone has, by the kind of the fault."""
_PAYMENTS = ("send", "dev_callapp")
_STEPS = (*_PAYMENTS, "generate", "dev_fund", "dev_reorg")
"""The prefixes of the methods that pay or mine."""
_READS_OF_PENDING = ("getrawmempool", "getmempool", "getrawtransaction", "gettransferstatus", "getaccountpending")
_VOLATILE = ("dev_snapshot", "dev_misbehave", "setmocktime", "setnetworkactive", "addnode", "preciousblock")
"""The methods whose effect a restart would end."""


def _interruption[Method: Callable[..., Any]](method: Method) -> Method:
    """Returns `method` in a form that first ends any fault."""

    def run(self: FaultyNetwork, *arguments: Any, **named: Any) -> Any:
        self._interrupt()
        return method(self, *arguments, **named)

    return cast(Method, run)


class FaultyNetwork(ExploredNetwork):
    """A virtual network with the fault of `Timing.current`. It has none until the test has read a URL."""

    def __init__(self, simulation: World) -> None:
        super().__init__(simulation)
        assert self._timing.faults is not None
        self._injection: Injection = self._timing.faults
        self._pacer = self._injection.pacer
        self._exposure = self._injection.exposure
        self._injection.callers.networks.append(self)
        self._calls_of_program = CallFaults(self._injection, self)
        self._changes = Changes(self._rpc, lambda: self.count)
        self._cheaper: dict[str, Callable[[], Transfer]] = {}
        """For each txid that the test has sent, a function that signs the same payment with half the fee."""
        self._lasting: dict[kinds.Fault, Place] = {}
        """The lasting faults that will fit as soon as the test makes a change that ends them."""
        self._end_lasting: Callable[[], None] | None = None
        self._writes_before_drop: int | None = None
        """The number of the callers' writes at the time when a transfer was dropped."""
        self._counts: Counter[tuple[int, str]] = Counter()
        """The number of waits and of automatic blocks, by step."""
        self._known_tips: set[str] = set()
        self._is_lagged = False
        self._would_lose_state: set[int] = set()
        """The nodes whose restart would end something that the test has set up."""
        self._injection.after_statement.append(self._catch_up)

    def _rpc(self, node: int, method: str, *params: Any) -> Any:
        return VirtualNetwork.call(self, node, method, params, CALL_TIMEOUT_S)

    @contextmanager
    def _turn(self) -> Iterator[bool]:
        with self._injection.turn() as is_first:
            yield is_first and bool(self._sites)

    # --- the state of the network

    def _tips(self) -> set[str]:
        return {VirtualNetwork.tip(self, node).hash for node in range(self.count) if self.is_awake(node)}

    def _is_whole(self) -> bool:
        """Returns True if each node would get a block at once, so that a fault can treat all nodes alike."""
        reached = {0}
        for _ in range(self.count):
            reached |= {node for link in self.links if reached.intersection(link) for node in link}
        is_cut = any(self.simulation.network.is_cut(self._hosts[0].name, each.name) for each in self._hosts[1:])
        is_awake = all(map(self.is_awake, range(self.count)))
        return is_awake and len(reached) == self.count and not (is_cut or self._is_lagged)

    def _is_in_agreement(self) -> bool:
        """Returns True if the network is whole, and its nodes have the same tip or get it soon."""
        if not self._is_whole():
            return False
        self._pacer.idle(0.25, until=lambda: len(self._tips()) == 1)
        return len(self._tips()) == 1

    def _automatic_mining(self) -> list[Mining]:
        return self._changes.automatic_mining([*filter(self.is_awake, range(self.count))])

    # --- steps

    @contextmanager
    def _fault_step(self, name: str, is_payment: bool) -> Iterator[bool]:
        """Surround a step with its pauses, and perhaps with an outage. Yields True if the chain can get a fault."""
        injection = self._injection
        injection.begin_step(name)
        self._undo_automatic_block()
        injection.scripts.abandon()
        has_ended_fault = not is_payment and self._end_lasting_fault()
        is_fit = self._is_in_agreement()
        injection.unfit_steps += not is_fit
        with self._program_down(), self._outage():
            yield is_fit
        if has_ended_fault:
            injection.show_lasting_fault()
        if not is_payment:
            self._remember_tip()

    def _interrupt(self) -> None:
        """End any fault, because the test is about to change the nodes in another way than by a step."""
        with self._turn() as is_first:
            if is_first:
                self._injection.scripts.abandon()
                if self._end_lasting_fault() and self._pacer.is_in_background:
                    self._pacer.pause()
                if self._is_whole():
                    self._changes.bar_undone_blocks()

    def _catch_up(self) -> bool:
        """Inject or finish what is due while the test reads or waits. Returns True if there was anything."""
        with self._turn() as is_first:
            return is_first and (self._injection.pause_after_error() | self._undo_automatic_block())

    def _before_read(self) -> None:
        if not self._pacer.checks:
            self._catch_up()
            with self._turn() as is_first:
                if is_first:  # the test must not keep a hash or a txid that is about to be replaced
                    self._injection.scripts.abandon()

    def _play(self, script: Script, description: str) -> None:
        def without_mining() -> Script:
            with self._changes.mining_stopped():
                yield from script

        self._injection.play(without_mining(), description)

    def call(self, node: int, method: str, params: Sequence[Any] | dict[str, Any], timeout_s: float) -> Any:
        plain = partial(super().call, node, method, params, timeout_s)
        if method in _VOLATILE:
            self._would_lose_state.add(node)
        if method.startswith(READS) and method not in _VOLATILE:
            self._before_read()
            if method.startswith(_READS_OF_PENDING) and not self._pacer.checks:
                self._return_unmissed_transfer()
            return plain()
        if not method.startswith(_STEPS):
            self._interrupt()
            result = plain()
            self._remember_tip()
            return result
        with self._turn() as is_step:
            if not is_step:
                return plain()
            is_mine = method == "generatetoaddress"
            with self._fault_step("mine" if is_mine else method, method.startswith(_PAYMENTS)) as is_fit:
                match params:
                    case [int(blocks), str(address), *_] if is_mine and is_fit and blocks > 0:
                        return self._mine_with_fault(node, blocks, address) or plain()
                return plain()

    def tip(self, node: int) -> Tip:
        self._before_read()
        return super().tip(node)

    def wait(self, condition: Callable[[], bool], timeout_s: float) -> bool:
        injection = self._injection

        def check() -> bool:
            if self.now_s() > began_s + self._pacer.pace.interval_s:
                self._return_unmissed_transfer()
            return injection.check(condition) & (not self._catch_up())

        began_s = self.now_s()
        paused_s = self._pacer.paused_s
        limit_s = min(timeout_s, 2 * self._pacer.pace.wait_s) if injection.is_hasty else timeout_s
        with self._pacer.waiting():
            is_met = super().wait(check, limit_s)
            if not is_met and self._pacer.paused_s > paused_s:  # the pauses must not use up the timeout
                is_met = VirtualNetwork.wait(self, check, self._pacer.paused_s - paused_s)
        if is_met:
            self._pacer.longest_wait_s = max(self._pacer.longest_wait_s, self.now_s() - began_s)
        elif limit_s < timeout_s:
            injection.has_cut_wait_short = True
        with self._turn() as is_first:
            if is_first and is_met:
                self._drop_transfer()
        return is_met

    def sleep(self, seconds: float) -> None:
        self._catch_up()
        with self._pacer.waiting():
            super().sleep(seconds)
        self._catch_up()

    # --- undone blocks

    def _mine_with_fault(self, node: int, blocks: int, address: str) -> list[str]:
        """Mine with the fault that is due, and return the hashes. Returns an empty list if no fault is due."""
        injection = self._injection
        pending = self._rpc(node, "getrawmempool")
        # Only the last block can wait for a program that the test calls, because the step must return all hashes.
        numbers = {*range(1, min(blocks, FIRST_FEW) + 1), blocks} if self._pacer.is_in_background else {blocks}
        places = [(kinds.UNDONE_BLOCK, nth) for nth in sorted(numbers)]
        if 1 in numbers and not self._cheaper.keys().isdisjoint(pending):
            places.append((kinds.OTHER_TXID, 1))
        if 1 in numbers and pending:
            places.append((kinds.MISSED_BLOCK, 1))
        hashes: list[str] = []
        height = VirtualNetwork.tip(self, node).height

        def mine(count: int) -> None:
            hashes.extend(self.mine(node, count, address) if count else ())

        def script(kind: str, nth: int) -> Script:
            mine(nth - 1)
            yield from self._mine_twice(node, address, hashes, kind)
            mine(blocks - nth)
            yield

        for kind, nth in places:
            if injection.is_due(kind, nth):
                self._play(script(kind, nth), self._describe_undone(kind, height + nth))
        text = f"the block at height {height + blocks}, from {injection.step_text}, is undone just before the test's "
        text += "next change, and mined again with another hash"
        if not self._automatic_mining() and self._is_lasting_fault_due(kinds.UNDONE_BLOCK_LATER, blocks, text):
            mine(blocks)
            self._end_lasting = partial(self._mine_again, hashes[-1])
        return hashes

    def _describe_undone(self, kind: str, height: int) -> str:
        text = f"the block at height {height}, from {self._injection.step_text}, replaces another miner's block"
        return f"{text} that the program has seen, and that has {_UNDONE_TRANSFERS[kind]}"

    def _mine_twice(self, node: int, address: str, hashes: list[str], kind: str) -> Script:
        """Mine a stranger's block, and replace it with a block that pays `address`. Adds that block to `hashes`."""
        if self._injection.is_control:
            hashes += self.mine(node, 1, address)
            yield
            return
        pending = self._changes.pending(node)
        final = self._rpc(node, "generateblock", address, [*pending.values()], False)
        hashes.append(final["hash"])
        if kind == kinds.MISSED_BLOCK:
            pending = {}
        elif kind == kinds.OTHER_TXID:
            pending |= {txid: sign().raw.hex() for txid, sign in self._cheaper.items() if txid in pending}
        self._rpc(node, "generateblock", node_address(self.spec, STRANGER), [*pending.values()])
        self._pacer.idle(GRACE_S, until=lambda: len(self._tips()) == 1)
        yield
        self._changes.replace_tip(final["hash"], final["hex"])
        self._remember_tip()

    def _mine_again(self, block_hash: str) -> None:
        """Replace a block with one that has another hash, unless another block has followed it."""
        if not (self._is_in_agreement() and self._tips() == {block_hash}):
            self._exposure.is_spoilt = True
        elif not self._injection.is_control:
            self._changes.mine_tip_again()
        self._remember_tip()

    def _remember_tip(self) -> None:
        """Record that the tips are no automatic blocks, or that they have been offered as such."""
        self._known_tips = self._tips()

    def _undo_automatic_block(self) -> bool:
        """Offer a block that a node has mined by itself since the last call. Returns True if it is undone."""
        injection = self._injection
        tips = self._tips()
        if injection.description or tips <= self._known_tips or len(tips) > 1 or not self._is_whole():
            return False
        self._known_tips = tips
        tip = VirtualNetwork.tip(self, 0)
        if not tip.height or self._pacer.is_start_pending or not self._automatic_mining():
            return False
        nth = self._count_up("automatic block")
        if nth > FIRST_FEW or not injection.is_due(kinds.UNDONE_BLOCK, nth, AUTOMATIC):
            return False

        def script() -> Script:
            yield
            self._mine_again(tip.hash)
            yield

        text = f"the automatic block at height {tip.height}, after {injection.step_text}, is undone"
        self._play(script(), f"{text}, and mined again with another hash")
        return True

    # --- payments

    def pay(self, node: int, submit: Callable[[int], str], sign: Callable[[int, int], Transfer], fee: int) -> str:
        with self._turn() as is_step:
            if not is_step:
                return submit(fee)
            with self._fault_step("send", is_payment=True) as is_fit:
                can_halve_fee = is_fit and isinstance(fee, int) and fee > 1
                txid = self._pay_with_fault(node, submit, sign, fee) if can_halve_fee else submit(fee)
            if any(each.start[1] == "transaction" for each in self._automatic_mining()):
                self._pacer.idle(0.25, until=lambda: self._tips().isdisjoint(self._known_tips))
                self._undo_automatic_block()
            return txid

    def _pay_with_fault(
        self, node: int, submit: Callable[[int], str], sign: Callable[[int, int], Transfer], fee: int
    ) -> str:
        """Make a payment with the fault that is due, if any, and return its txid."""
        injection, ways = self._injection, self._automatic_mining()
        txids: list[str] = []

        def submit_first(first_fee: int) -> Transfer:
            """Submit the payment with this fee, and return it with the test's fee."""
            txids.append(submit(fee if injection.is_control else first_fee))
            sequence = self._rpc(node, "getrawtransaction", txids[0], True)["sequence"]
            self._cheaper[txids[0]] = partial(sign, sequence, fee // 2)
            return sign(sequence, fee)

        def bump_fee() -> Script:
            bumped = submit_first(fee // 2)
            txids.append(hash_hex(bumped.txid))
            yield
            self._bump(node, bumped)
            yield

        def mine_with_other_txid() -> Script:
            submit_first(fee)
            yield from self._mine_twice(node, ways[0].address, [], kinds.OTHER_TXID)
            yield

        payment = f"the payment of {injection.step_text}"
        later = f"{payment} gets a higher fee and another txid just before the test's next block"
        if injection.is_due(kinds.FEE_BUMP):
            self._play(bump_fee(), f"{payment} replaces a form of it with a lower fee and another txid")
        elif ways and injection.is_due(kinds.OTHER_TXID):
            height = VirtualNetwork.tip(self, node).height + 1
            self._play(mine_with_other_txid(), self._describe_undone(kinds.OTHER_TXID, height))
        elif not ways and self._is_lasting_fault_due(kinds.FEE_BUMP_LATER, 1, later):
            self._end_lasting = partial(self._bump, node, submit_first(fee // 2))
        else:
            submit_first(fee)
        return txids[-1]

    def _bump(self, node: int, transfer: Transfer) -> None:
        if not self._injection.is_control:
            self._changes.replace_pending(node, transfer.raw.hex())

    def _drop_transfer(self) -> None:
        """Offer to drop the program's oldest pending transfer, after a wait."""
        injection, node = self._injection, next(iter(self._sites))
        if injection.description or not self._is_whole() or not self._calls_of_program.writers:
            return
        txids = self._rpc(node, "getrawmempool")
        txid = next((each for each in txids if each not in self._cheaper), None)
        nth = self._count_up("wait")
        if txid is None or nth > FIRST_FEW or self._automatic_mining():
            return
        text = f"the nodes drop the pending transfer {txid[:16]} after the wait of {line_in_test()}, "
        if self._is_lasting_fault_due(kinds.DROPPED_TRANSFER, nth, f"{text}and get it back only later"):
            transfers = {each: self._rpc(node, "getrawtransaction", each) for each in txids}
            self._writes_before_drop = len(self._calls_of_program.writers)
            self._end_lasting = partial(self._return_transfers, transfers, self._writes_before_drop)
            self._exposure.is_transfer_unsent = True
            if not injection.is_control:
                self._changes.drop(txid)
            if self._pacer.is_in_background:
                self._pacer.pause()

    def _return_transfers(self, transfers: dict[str, str], earlier_writes: int) -> None:
        """End a drop, and record whether the program has made that unnecessary.

        transfers: those that were pending before the drop, in hex by txid.
        """
        pending = self._pending_txids()
        self._changes.submit([*transfers.values()])
        has_returned_any = not (self._pending_txids() - pending).isdisjoint(transfers)
        writers = {*self._calls_of_program.writers[earlier_writes:]}
        has_only_program_written = bool(writers) and writers <= self._pacer.pace.judged
        self._exposure.is_transfer_unsent = has_returned_any or not has_only_program_written

    def _pending_txids(self) -> set[str]:
        return {txid for node in range(self.count) for txid in self._rpc(node, "getrawmempool")}

    def _return_unmissed_transfer(self) -> None:
        """Return a dropped transfer that the test is looking for, if the program has sent nothing since the drop.

        Such a program relies on the node to keep its transfer, which only delays the payment.
        """
        if self._writes_before_drop == len(self._calls_of_program.writers):
            with self._turn() as is_first:
                if is_first:
                    self._writes_before_drop = None
                    self._end_lasting_fault()

    # --- lasting faults

    def _count_up(self, what: str) -> int:
        self._counts[self._pacer.step, what] += 1
        return self._counts[self._pacer.step, what]

    def _is_lasting_fault_due(self, kind: str, nth: int, description: str) -> bool:
        injection = self._injection
        is_due = injection.is_due(kind, nth)
        fault = kinds.Fault(kind, self._pacer.step, nth)
        self._lasting[fault] = injection.fitting.pop(fault)
        if is_due:
            injection.description = description
            self._exposure.is_lasting = True
            if kind != kinds.DROPPED_TRANSFER:  # that concerns only the transfer's sender
                self._exposure.begin_state(self._pacer.audience, self._pacer.listeners)
        return is_due

    def _end_lasting_fault(self) -> bool:
        """Returns True if a lasting fault has ended now."""
        injection = self._injection
        injection.fitting |= self._lasting
        self._lasting.clear()
        end, self._end_lasting = self._end_lasting, None
        if end is None:
            return False
        if self._pacer.is_in_background:
            self._pacer.pause()
        self._exposure.is_seen |= bool(self._pacer.listeners)
        self._exposure.is_lasting = False
        self._exposure.end_state()
        end()
        if injection.fault is not None and injection.fault.kind != kinds.DROPPED_TRANSFER:
            self._exposure.begin_state(self._pacer.audience, self._pacer.listeners)
        return True

    # --- outages

    @contextmanager
    def _program_down(self) -> Iterator[None]:
        """Keep a program's process down during a step, if that is the fault."""
        injection = self._injection
        programs = injection.callers.programs
        running = [caller for caller, program in programs.items() if program in self.programs and program.is_running]
        caller = next((each for each in running if injection.is_due(kinds.PROGRAM_DOWN, each.number)), None)
        if caller is None:
            yield
            return
        program, step = programs[caller], injection.step_text
        injection.description = f"the program {program.name} is killed before {step}, and started again after it"
        self._exposure.is_seen = True
        with self._no_outage() if injection.is_control else injection.crashes.keep_down(caller):
            yield
            self._await_step(next(iter(self._sites)))
        injection.crashes.await_restart()
        if self._pacer.is_in_background:
            self._pacer.pause()

    @contextmanager
    def _outage(self) -> Iterator[None]:
        """Keep the program from one of its nodes during a step, if that is the fault."""
        injection, calls = self._injection, self._calls_of_program
        for node in sorted(calls.callers):
            subscribers = calls.subscribers(node)
            if self._sites[node].streams and injection.is_due(kinds.CUT_STREAM, node):
                text = f"the program's event stream from node {node} is cut, and stays down during"
                outage, affected = self._cut_streams(node), subscribers
            elif self._can_restart(node) and injection.is_due(kinds.RESTART, node):
                text = f"node {node} restarts, and the program cannot reach it during"
                outage, affected = self._restart_unreachable(node), calls.callers[node]
            else:
                continue
            injection.description = f"{text} {injection.step_text}"
            streams = self._sites[node].streams
            with outage if not injection.is_control else self._no_outage():
                yield
            requests = injection.traffic.requests
            self._exposure.is_seen = True  # a program that has ended at the outage makes no further call
            self._exposure.begin_state(self._pacer.audience & affected, subscribers)
            is_back = partial(self._is_program_back, node, streams, requests)
            self._pacer.idle(GRACE_S if streams else self._pacer.pace.interval_s, until=is_back)
            self._exposure.end_state()
            self._pacer.pause()
            return
        yield

    def _is_program_back(self, node: int, streams: int, requests: int) -> bool:
        has_called = self._injection.traffic.requests > requests and not self._exposure.unaware
        return has_called and self._sites[node].streams >= streams

    def _can_restart(self, node: int) -> bool:
        has_plugins = self._settings.get(self._hosts[node].name, {}).get("plugins")
        has_state = has_plugins or node in self._would_lose_state
        return self._pacer.is_in_background and self._is_whole() and not has_state

    @contextmanager
    def _no_outage(self) -> Iterator[None]:
        self._pacer.idle(self._pacer.pace.interval_s)
        yield

    @contextmanager
    def _cut_streams(self, node: int) -> Iterator[None]:
        site, loop = self._sites[node], self._loop
        assert loop is not None
        site.is_holding_streams = True
        try:
            loop.run(site.cut_streams())
            self._pacer.idle(GRACE_S, until=lambda: not site.streams)
            yield
            self._await_step(node)
        finally:
            site.is_holding_streams = False

    @contextmanager
    def _restart_unreachable(self, node: int) -> Iterator[None]:
        """Restart a node, and keep its port closed during the block."""
        site, loop = self._sites[node], self._loop
        assert loop is not None
        peers, ways = self.peers(node), self._changes.automatic_mining([node])
        VirtualNetwork.restart(self, node)
        self._close_port(node)
        try:
            self.wait_for_mempool(node, CALL_TIMEOUT_S)
            self._pacer.idle(GRACE_S, until=lambda: self.peers(node) >= peers)
            self._changes.start_mining(ways)
            yield
            self._await_step(node)
            self._pacer.idle(
                self._pacer.pace.interval_s / 2
            )  # one polling interval, so that the program meets the closed port
        finally:
            loop.run(site.start(site.port))

    def _await_step(self, node: int) -> None:
        """Wait until a step's block has reached the program's node, even if another node or a miner has made it."""
        is_automatic = any(each.start[1] == "transaction" for each in self._automatic_mining())
        self._pacer.idle(0.25, until=lambda: not (is_automatic and self._rpc(node, "getrawmempool")))
        self._is_in_agreement()

    # --- the other steps of a test

    def url(self, node: int) -> str:
        is_new = node not in self._sites
        url = super().url(node)
        if is_new:
            self._calls_of_program.attach(node, self._sites[node])
        return url

    @contextmanager
    def events(self, node: int, kinds: Sequence[str], timeout_s: float) -> Iterator[Iterator[Event]]:
        self._would_lose_state.add(node)
        with super().events(node, kinds, timeout_s) as events:
            yield events

    def dial(self, node: int, hear: Hear) -> Line:
        self._would_lose_state.add(node)
        return super().dial(node, hear)

    def shape(self, quality: Quality, pairs: Sequence[tuple[int, int]] | None) -> None:
        self._interrupt()
        self._is_lagged = True
        super().shape(quality, pairs)

    def heal(self) -> None:
        self._is_lagged = False
        super().heal()

    def close(self) -> None:
        self._injection.scripts.abandon()
        self._injection.after_statement.remove(self._catch_up)
        super().close()

    add_node = _interruption(ExploredNetwork.add_node)
    advance = _interruption(ExploredNetwork.advance)
    kill = _interruption(ExploredNetwork.kill)
    partition = _interruption(ExploredNetwork.partition)
    pause = _interruption(ExploredNetwork.pause)
    restart = _interruption(ExploredNetwork.restart)
    set_link = _interruption(ExploredNetwork.set_link)
