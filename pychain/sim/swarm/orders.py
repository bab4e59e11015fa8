"""Programs that pay orders under idempotency keys, as docs/topics/payments.md advises, and the faults of their node.

The programs use a node of their own, the *till*, which does not mine. Its faults are timed by the programs' calls,
because the moments at which a transfer could lose its key last only microseconds.
`moves` has a further program, which changes its node.
"""

import re
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from functools import partial
from types import MappingProxyType
from typing import TYPE_CHECKING, Any

from msgspec import Struct

from pychain.api.errors import Code, RpcError
from pychain.base.entropy import Random
from pychain.base.errors import PychainError
from pychain.base.time import NS
from pychain.chain.hashes import parse_hash_hex
from pychain.sim.checkers.orders import Attempt
from pychain.sim.events import EventHeap
from pychain.sim.host import Host
from pychain.sim.stage import TRAVEL_S, Stage
from pychain.sim.swarm.payers import FEE_RATE, SHOP, account_key
from pychain.wallet.keys import PrivateKey
from pychain.wallet.payment import Payment, fee_for, sign_transfer

if TYPE_CHECKING:
    from pychain.sim.api import Pending

TILL = "till"
MAX_ORDERS = 48
"""The orders of one program. All of them fit into the queue of its account."""
MAX_CALLS = 6
"""The calls with new orders that one program makes."""
AMOUNT = 500
ORDER_FEE_RATE = 3 * FEE_RATE
"""More than a flood pays, so that no order is evicted."""
STEP_NS = NS // 20
"""The time between two checks of what a program waits for."""
OUTAGE_WAIT_NS = 10 * NS
FAULT_DELAYS_NS = (20_000, 20_000, NS // 100, NS // 2, 2 * NS)
"""The times from a call to a fault: during the signature check, before the transfer has reached a peer, or after."""
DAY_S = 86_400
JUMPS_DAYS = (-400, -4, 4, 400)
DEV_JUMPS_DAYS = (-1, 1)
"""On a development network, a jump of three days rightly expires the pending transfers."""
MAX_WRONG_CLOCK_S = 30
AMBIGUOUS = re.compile(
    r"idempotency-key-ambiguous:(.*?(?P<txid>\b[0-9a-f]{64}\b))?"
    r".*pychain rpc adopttransfers (?P<address>\w+) (?P<sequence>\d+) (?P<cause>\w+)"
)
"""The refusal of an order that an equal or a pruned transfer may have paid, with the command that ends it."""

type Script = Iterator[int]
"""A program, as a generator that yields the nanoseconds for which it sleeps."""


class Orders(Struct, frozen=True):
    """The part of a plan that concerns keyed orders.

    batches: for each program, the number of orders in one call.
    faults: the names from `TILL_FAULTS` that a call may cause, with None for no fault.
    moves: whether there is also the program of `moves`.
    seed: for the times and the other choices.
    """

    batches: list[int]
    faults: list[str | None]
    moves: bool
    seed: int


def program_keys(orders: Orders) -> list[PrivateKey]:
    """Returns the keys of the accounts that genesis funds for the programs. The last program is the one that moves."""
    return [account_key("program", index) for index in range(len(orders.batches) + orders.moves)]


class Scripts:
    """Runs scripts in virtual time."""

    def __init__(self, heap: EventHeap) -> None:
        self._heap = heap
        self.running = 0
        """The number of scripts that have not ended."""

    def run(self, script: Script) -> None:
        def resume() -> None:
            sleep_ns = next(script, None)
            if sleep_ns is None:
                self.running -= 1
            else:
                self._heap.after(sleep_ns, resume)

        self.running += 1
        self._heap.after(0, resume)


class Program:
    """Pays numbered orders from one account. It keeps no signed transfer, and signs an order anew for each call."""

    def __init__(self, stage: Stage, key: PrivateKey, on_call: Callable[[], None], *, pays_rent: bool = False) -> None:
        """pays_rent: whether each third order is a rent, which has the same memo each time."""
        self.paid = 0
        """The number of orders that a node has acknowledged."""
        self._stage = stage
        self._inspector = stage.inspector
        self._key = key
        self._on_call = on_call
        self._pays_rent = pays_rent
        self._unanswered: dict[bytes, bytes] = {}
        """For the checkers, each raw transfer of the current calls that no node has acknowledged yet, by txid."""
        self._outage: tuple[str, int] | None = None
        """The last outage of the node, and when the program stops waiting for its end."""

    def pay(self, host: Host, count: int) -> Script:
        """Pay the next `count` orders in one call, and repeat the call after any error.

        The orders are new, so if the node refuses one as ambiguous, its operator runs the command that it names.
        """
        end = self.paid + count
        self._unanswered.clear()
        while self.paid < end:
            acknowledged, ambiguity = yield from self._call(host, range(self.paid, end))
            self.paid += acknowledged
            if ambiguity is not None:
                if self._inspector.violations:  # the refusals may never end
                    return
                yield from self._adopt(host, ambiguity)

    def repeat(self, host: Host, first: int, count: int = 1) -> Script:
        """Pay acknowledged orders again, as after a lost answer, until each has got a txid or is called ambiguous."""
        orders = self._inspector.orders
        numbers = [n for n in range(first, first + count) if not orders.is_adopted_without_key(host, self._name(n))]
        self._unanswered.clear()
        while numbers:
            acknowledged, ambiguity = yield from self._call(host, numbers)
            del numbers[: acknowledged + (ambiguity is not None)]

    def _adopt(self, host: Host, ambiguity: re.Match[str]) -> Script:
        """Run the command in the refusal of the next order, until the node has answered it."""
        sequence = int(ambiguity["sequence"])
        while True:
            while not host.is_running:
                yield STEP_NS
            call = host.api.begin("adopttransfers", ambiguity["address"], sequence, ambiguity["cause"])
            while not call.done:
                yield STEP_NS
            try:
                _ = call.result
            except PychainError:
                yield NS // 2
                continue
            refused = sign_transfer(self._key, host.rulebook.spec.genesis_hash, sequence, self._payment(self.paid))
            self._inspector.orders.on_adopted(host, refused, sequence, is_pruned=ambiguity["txid"] is None)
            return

    def _call(self, host: Host, numbers: Sequence[int]) -> Generator[int, None, tuple[int, re.Match[str] | None]]:
        """Make one call for these orders when the node is ready.

        Returns how many of them it has acknowledged, and its error if it has refused the next one as ambiguous.
        """
        while not self._is_ready(host):
            yield STEP_NS
        attempts = self._sign(host, numbers)
        self._unanswered |= {each.transfer.txid: each.transfer.raw for each in attempts}
        life_ns = host.started_ns
        call = _begin(host, attempts)
        self._on_call()
        yield STEP_NS
        while not call.done:
            yield STEP_NS
        txids, refusal = _read_answer(call)
        for attempt, txid in zip(attempts, txids, strict=False):
            self._inspector.orders.on_acknowledged(attempt, txid)
            if raw := self._unanswered.pop(txid, None):
                self._inspector.payments.on_accepted(host, raw, life_ns)
        ambiguity = None if refusal is None else AMBIGUOUS.match(refusal)
        if refusal is not None:
            for attempt in attempts[len(txids) :]:
                attempt.may_be_accepted = False
        if ambiguity is not None:
            named = parse_hash_hex(ambiguity["txid"]) if ambiguity["txid"] else None
            self._inspector.orders.on_ambiguous(attempts[len(txids)], named)
        elif not txids:
            yield NS // 2
        return len(txids), ambiguity

    def _is_ready(self, host: Host) -> bool:
        """Returns True if a node would answer `getaccount`, and the wait for its outage is over."""
        if not host.is_running or host.node.queries.is_settling:
            return False
        outage, now_ns = host.node.queries.peer_outage(), self._stage.world.heap.now_ns
        if outage is None:
            return True
        if self._outage is None or self._outage[0] != outage:
            self._outage = outage, now_ns + OUTAGE_WAIT_NS
        return now_ns >= self._outage[1]

    def _sign(self, host: Host, numbers: Sequence[int]) -> list[Attempt]:
        """Sign these orders with the next sequences that a node offers."""
        genesis_hash, attempts = host.rulebook.spec.genesis_hash, []
        for sequence, number in enumerate(numbers, host.node.queries.pending.next_sequence(self._key.public_key)):
            transfer = sign_transfer(self._key, genesis_hash, sequence, self._payment(number))
            attempts.append(self._inspector.orders.on_call(host, self._name(number), transfer))
        return attempts

    def _payment(self, number: int) -> Payment:
        is_rent = self._pays_rent and number % 3 == 0
        memo = b"rent" if is_rent else self._name(number).encode()
        fee = fee_for(Payment(SHOP, AMOUNT, 0, memo).size, ORDER_FEE_RATE)
        # Nodes ignore the fee when they compare payments. It lets the checkers see which rent a transfer pays.
        return Payment(SHOP, AMOUNT, fee + number * is_rent, memo)

    def _name(self, number: int) -> str:
        """Returns an order's idempotency key."""
        return f"{self._key.public_key[:2].hex()}-{number}"


def _begin(host: Host, attempts: list[Attempt]) -> Pending[Any]:
    raws, keys = [each.transfer.raw.hex() for each in attempts], [each.order for each in attempts]
    if len(raws) == 1:
        return host.api.begin("sendnewtransaction", hex=raws[0], idempotency_key=keys[0])
    return host.api.begin("sendnewtransactions", rawtxs=raws, idempotency_keys=keys)


def _read_answer(call: Pending[Any]) -> tuple[list[bytes], str | None]:
    """Returns the txids of a finished call, and the message with which the node has refused the next transfer.

    The message is None if the node has refused nothing, or if the call has failed without a verdict.
    """
    try:
        result = call.result
    except RpcError as error:
        return [], error.message if error.code == Code.VERIFY_REJECTED else None
    except PychainError:
        return [], None
    if isinstance(result, str):
        return [parse_hash_hex(result)], None
    refusal = result["error"]
    is_verdict = refusal is not None and refusal["code"] == Code.VERIFY_REJECTED
    return [parse_hash_hex(txid) for txid in result["txids"]], refusal["message"] if is_verdict else None


class Shop:
    """Runs the programs of a plan, and injects the faults of their node."""

    def __init__(self, stage: Stage, plan: Orders, add: Callable[[str, list[Host]], Host], peers: list[Host]) -> None:
        """Add the till to the world, without starting it.

        add: adds a node with a name, which dials the given hosts. No other node depends on it for a connection.
        peers: the nodes that the till may dial.
        """
        self._stage, self._heap, self._plan = stage, stage.world.heap, plan
        self._random = Random(plan.seed)
        self._till = add(TILL, self._random.shuffled(peers)[:1])
        self.hosts = [self._till]
        self._is_closing = False
        self._scripts = Scripts(self._heap)
        self._jumps = 0
        """Identifies the latest jump of the clock."""

    def start(self, pause_ns: int) -> None:
        """Start the programs. `pause_ns` is the longest time between two calls of a program."""
        for key, batch in zip(program_keys(self._plan), self._plan.batches, strict=False):
            self._scripts.run(self._pay_orders(Program(self._stage, key, self._schedule_fault), batch, pause_ns))

    def close(self, mining_s: float) -> None:
        """End the faults, and run until each program has repeated its orders for the last time.

        mining_s: the time allowed for the blocks that a program waits for.
        """
        self._is_closing = True
        self._stage.until(lambda: not self._scripts.running and self._till.is_running, TRAVEL_S + mining_s)
        self._till.clock_offset_s = 0

    # --- the programs

    def _pay_orders(self, program: Program, batch: int, pause_ns: int) -> Script:
        """Pay orders until the end, repeat a random one after each call, and finally the first one of each call."""
        while not self._is_closing:
            if program.paid + batch <= min(MAX_ORDERS, MAX_CALLS * batch):
                yield from program.pay(self._till, batch)
                if program.paid:
                    yield from program.repeat(self._till, self._random.below(program.paid))
            wake_ns = self._heap.now_ns + self._random.below(pause_ns)
            while not self._is_closing and self._heap.now_ns <= wake_ns:
                yield NS
        for number in range(0, program.paid, batch):
            yield from program.repeat(self._till, number)

    # --- the faults of the till

    def _schedule_fault(self) -> None:
        name = self._random.choice(self._plan.faults)
        if name is not None and not self._is_closing:
            self._scripts.run(self._inject(name, self._random.choice(FAULT_DELAYS_NS)))

    def _inject(self, name: str, delay_ns: int) -> Script:
        yield delay_ns
        if self._till.is_running:
            yield from TILL_FAULTS[name](self)

    def stop(self) -> Script:
        """Stop the till cleanly, and start it again."""
        node = self._till.node
        self._till.stop()
        while self._till.is_running and self._till.node is node:
            yield STEP_NS
        yield from self._start_again()

    def cut_power(self) -> Script:
        """Crash the till, so that it also loses what it has not synced of its log, and start it again."""
        self._till.crash()
        self._till.store.transfer_log.cut_power()
        yield from self._start_again()

    def _start_again(self) -> Script:
        yield self._random.below(NS)
        if not self._till.is_running:
            self._till.start()

    def jump(self) -> Script:
        """Set the till's clock forward or back by days, and correct it later. The till may restart in between."""
        days = DEV_JUMPS_DAYS if self._till.rulebook.spec.dev else JUMPS_DAYS
        self._till.clock_offset_s = self._random.choice(days) * DAY_S
        self._jumps += 1
        self._heap.after(self._random.below(MAX_WRONG_CLOCK_S * NS), partial(self._correct_clock, self._jumps))
        if self._random.below(4) == 0:
            yield from self.stop()

    def _correct_clock(self, jump: int) -> None:
        if jump == self._jumps:
            self._till.clock_offset_s = 0


TILL_FAULTS: Mapping[str, Callable[[Shop], Script]] = MappingProxyType(
    {"stop": Shop.stop, "power cut": Shop.cut_power, "clock": Shop.jump}
)
