"""Programs that pay orders under idempotency keys, as docs/topics/payments.md advises, and the faults of their node.

The programs use a node of their own, the *till*, which does not mine. Its faults are timed by the programs' calls,
because the moments at which a transfer could lose its key last only microseconds. One program pays through a node that
is then *retired*, and moves to a *spare* node by the steps of "Move to another node" on that page.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator, Mapping
from functools import partial
from types import MappingProxyType
from typing import TYPE_CHECKING, Any

from msgspec import Struct

from pychain.base.entropy import Random
from pychain.base.errors import PychainError
from pychain.base.time import NS
from pychain.chain.address import encode_address
from pychain.chain.hashes import parse_hash_hex
from pychain.sim.host import Host
from pychain.sim.stage import TRAVEL_S, Stage, one_tip
from pychain.sim.swarm.payers import FEE_RATE, SHOP, account_key
from pychain.wallet.keys import PrivateKey
from pychain.wallet.payment import Payment, fee_for, sign_transfer

if TYPE_CHECKING:
    from pychain.sim.api import Pending

TILL, RETIRED, SPARE = "till", "retired", "spare"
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
SEARCH_NS = 10 * NS
"""The time between two searches for the payments of a program that has moved."""
FAULT_DELAYS_NS = (20_000, 20_000, NS // 100, NS // 2, 2 * NS)
"""The times from a call to a fault: during the signature check, before the transfer has reached a peer, or after."""
DAY_S = 86_400
JUMPS_DAYS = (-400, -4, 4, 400)
DEV_JUMPS_DAYS = (-1, 1)
"""On a development network, a jump of three days rightly expires the pending transfers."""
MAX_WRONG_CLOCK_S = 30

Script = Iterator[int]
"""A program, as a generator that yields the nanoseconds for which it sleeps."""


class Orders(Struct, frozen=True):
    """The part of a plan that concerns keyed orders.

    batches: for each program, the number of orders in one call.
    faults: the names from `TILL_FAULTS` that a call may cause, with None for no fault.
    moves: whether a further program moves to the spare node.
    seed: for the times and the other choices.
    """

    batches: list[int]
    faults: list[str | None]
    moves: bool
    seed: int


def program_keys(orders: Orders) -> list[PrivateKey]:
    """Returns the keys of the accounts that genesis funds for the programs. The last program is the one that moves."""
    return [account_key("program", index) for index in range(len(orders.batches) + orders.moves)]


class Program:
    """Pays numbered orders from one account. It keeps no signed transfer, and signs an order anew for each call."""

    def __init__(self, stage: Stage, key: PrivateKey, on_call: Callable[[], None]) -> None:
        self.paid = 0
        """The number of orders that a node has acknowledged."""
        self._stage = stage
        self._key = key
        self._on_call = on_call
        self._signed: dict[bytes, bytes] = {}
        """For the checkers, each raw transfer that no node has acknowledged yet, by txid."""
        self._outage: tuple[str, int] | None = None
        """The last outage of the node, and when the program stops waiting for its end."""

    def pay(self, host: Host, count: int) -> Script:
        """Pay the next `count` orders in one call, and repeat the call after any error."""
        end = self.paid + count
        while self.paid < end:
            self.paid += yield from self._call(host, range(self.paid, end))

    def repeat(self, host: Host, number: int) -> Script:
        """Pay an acknowledged order again, as after a lost answer."""
        while not (yield from self._call(host, range(number, number + 1))):
            pass

    def adopt_payments(self, host: Host) -> Script:
        """Submit the payments that a new node has as pending, so that its guarantee covers them."""
        for txid in (yield from self._search(host)).values():
            queries = host.node.queries
            if (pending := queries.pending.get(txid)) is not None and not queries.is_local(txid):
                self._stage.inspector.payments.submit(host, pending.transfer.raw)

    def use_up_sequences(self, host: Host) -> Script:
        """Pay one base unit to the account itself with each sequence that a missing payment may have."""
        account = self._key.public_key
        payment = Payment(account, 1, fee_for(Payment(account, 1, 0).size, ORDER_FEE_RATE))
        for sequence in range(host.node.queries.pending.next_sequence(account), self.paid):
            transfer = sign_transfer(self._key, host.rulebook.spec.genesis_hash, sequence, payment)
            self._stage.inspector.payments.submit(host, transfer.raw)
            yield STEP_NS

    def pay_missing(self, host: Host) -> Script:
        """Pay the orders again that a new node does not find."""
        found = yield from self._search(host)
        for number in range(self.paid):
            if (memo := self._name(number).encode()) not in found:
                self._stage.inspector.orders.on_given_up((self._key.public_key, memo))
                yield from self.repeat(host, number)

    def _search(self, host: Host) -> Generator[int, None, dict[bytes, bytes]]:
        """Returns the txids of the account's mined and pending payments, by memo. They fit into one page."""
        address = encode_address(host.rulebook.spec.hrp, self._key.public_key)
        call = host.api.begin("getaccounthistory", address=address, include_pending=True)
        while not call.done:
            yield STEP_NS
        outgoing = [entry for entry in call.result if entry["direction"] == "out"]
        return {bytes.fromhex(entry["memo"]): parse_hash_hex(entry["txid"]) for entry in outgoing}

    def _call(self, host: Host, numbers: range) -> Generator[int, None, int]:
        """Make one call for these orders when the node is ready. Returns how many of them it has acknowledged."""
        while not self._is_ready(host):
            yield STEP_NS
        call = self._begin(host, numbers)
        self._on_call()
        yield STEP_NS
        while not call.done:
            yield STEP_NS
        try:
            txids = [call.result] if len(numbers) == 1 else call.result["txids"]
        except PychainError:
            txids = []
        inspector = self._stage.inspector
        for number, txid in zip(numbers, map(parse_hash_hex, txids), strict=False):
            inspector.orders.on_acknowledged(host, (self._key.public_key, self._name(number).encode()), txid)
            if raw := self._signed.pop(txid, None):
                inspector.payments.on_accepted(host, raw)
        if not txids:
            yield NS // 2
        return len(txids)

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

    def _begin(self, host: Host, numbers: range) -> Pending[Any]:
        genesis_hash, names, raws = host.rulebook.spec.genesis_hash, [self._name(each) for each in numbers], []
        for sequence, name in enumerate(names, host.node.queries.pending.next_sequence(self._key.public_key)):
            fee = fee_for(Payment(SHOP, AMOUNT, 0, name.encode()).size, ORDER_FEE_RATE)
            transfer = sign_transfer(self._key, genesis_hash, sequence, Payment(SHOP, AMOUNT, fee, name.encode()))
            self._signed[transfer.txid] = transfer.raw
            raws.append(transfer.raw.hex())
        if len(raws) == 1:
            return host.api.begin("sendnewtransaction", hex=raws[0], idempotency_key=names[0])
        return host.api.begin("sendnewtransactions", rawtxs=raws, idempotency_keys=names)

    def _name(self, number: int) -> str:
        """Returns an order's idempotency key, which is its memo too."""
        return f"{self._key.public_key[:2].hex()}-{number}"


class Shop:
    """Runs the programs of a plan, and injects the faults of their node."""

    def __init__(self, stage: Stage, plan: Orders, add: Callable[[str, list[Host]], Host], peers: list[Host]) -> None:
        """Add the till to the world, without starting it.

        add: adds a node with a name, which dials the given hosts. No other node depends on it for a connection.
        peers: the nodes that the till and the spare may dial.
        """
        self._stage, self._heap, self._plan = stage, stage.world.heap, plan
        self._random = Random(plan.seed)
        self._add = add
        self._peers = self._random.shuffled(peers)
        self._till = add(TILL, self._peers[:1])
        self.hosts = [self._till]
        """The till, and the spare once a program has moved."""
        self._is_closing = False
        self._scripts = 0
        self._jumps = 0
        """Identifies the latest jump of the clock."""

    def start(self, pause_ns: int) -> None:
        """Start the programs. `pause_ns` is the longest time between two calls of a program."""
        keys = program_keys(self._plan)
        for key, batch in zip(keys, self._plan.batches, strict=False):
            self._run(self._pay_orders(Program(self._stage, key, self._schedule_fault), batch, pause_ns))
        if self._plan.moves:
            self._run(self._move(keys[-1], pause_ns))

    def close(self, mining_s: float) -> None:
        """End the faults, and run until each program has repeated its orders for the last time.

        mining_s: the time allowed for the blocks that a program waits for.
        """
        self._is_closing = True
        self._stage.until(lambda: not self._scripts and self._till.is_running, TRAVEL_S + mining_s)
        self._till.clock_offset_s = 0

    def _run(self, script: Script) -> None:
        def resume() -> None:
            sleep_ns = next(script, None)
            if sleep_ns is None:
                self._scripts -= 1
            else:
                self._heap.after(sleep_ns, resume)

        self._scripts += 1
        self._heap.after(0, resume)

    # --- the programs

    def _pay_orders(self, program: Program, batch: int, pause_ns: int) -> Script:
        """Pay orders until the end, repeat a random one after each call, and finally the first one of each call."""
        while not self._is_closing:
            if program.paid + batch <= min(MAX_ORDERS, MAX_CALLS * batch):
                yield from program.pay(self._till, batch)
                yield from program.repeat(self._till, self._random.below(program.paid))
            wake_ns = self._heap.now_ns + self._random.below(pause_ns)
            while not self._is_closing and self._heap.now_ns <= wake_ns:
                yield NS
        for number in range(0, program.paid, batch):
            yield from program.repeat(self._till, number)

    def _move(self, key: PrivateKey, pause_ns: int) -> Script:
        """Pay through one node, and go on with a new node. The numbers are those of the manual's steps."""
        program = Program(self._stage, key, lambda: None)
        retired = self._add(RETIRED, self._peers[:1])
        retired.start()
        yield self._random.below(3 * pause_ns)
        yield from program.pay(retired, 1 + self._random.below(3))
        if self._random.below(2):
            self._stage.world.silence(retired)
            yield from program.pay(retired, 1 + self._random.below(2))
        # 1 and 2: The old node fails during the wait, perhaps before any peer has its transfers. It stays off.
        yield self._random.choice((0, 0, NS, pause_ns))
        retired.crash()
        # 3: The outage may end with a peer that lacks the payments.
        spare = self._add(SPARE, self._peers[-1:])
        self.hosts.append(spare)
        spare.start()
        while spare.node.queries.peer_outage() is not None or spare.node.queries.sync().behind:
            yield STEP_NS
        # 4 to 7: They are repeated, because a reorganisation can undo a payment that was found.
        yield from program.adopt_payments(spare)
        while not self._are_confirmed(key, program.paid, spare):
            yield from program.use_up_sequences(spare)
            yield SEARCH_NS
            yield from program.adopt_payments(spare)
        # 8
        yield from program.pay_missing(spare)
        yield from program.pay(spare, 1 + self._random.below(3))

    def _are_confirmed(self, key: PrivateKey, count: int, spare: Host) -> bool:
        """Returns True if an account's first `count` transfers are confirmed.

        No number of confirmations is safe from the forger and from partitions, so this waits for their end.
        """
        is_mined = spare.node.queries.account(key.public_key).sequence >= count
        return is_mined and self._is_closing and one_tip([spare, *self._peers])

    # --- the faults of the till

    def _schedule_fault(self) -> None:
        name = self._random.choice(self._plan.faults)
        if name is not None and not self._is_closing:
            self._run(self._inject(name, self._random.choice(FAULT_DELAYS_NS)))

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
