"""The guarantee for payments: a transfer that a node has accepted from its user is mined, or the node gives a reason.

From the moment of its answer, and across crashes, the node must account for the transfer in one of three ways: it is in
the node's chain, it is pending, or it is reported as dropped. A reason for a drop must agree with what the oracle
knows. A dropped transfer may come back from a peer or a block, but not from the node itself. At the end of a run, when
blocks have room, no transfer may still be pending.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial

from msgspec import Struct

from pychain.base.time import NS
from pychain.consensus.specification.rules import BrokenRuleError
from pychain.consensus.specification.transactions import Payment
from pychain.node.events import Event, NewTip, TransferAccepted, TransferDropped
from pychain.node.requests import Answer, DropTransfer, Refused, SubmitTransfer
from pychain.sim.checkers.history import ChainView, History, Slot, slot_of
from pychain.sim.checkers.oracle import shown
from pychain.sim.checkers.violation import Case, is_honest
from pychain.sim.host import Host

KEPT_DEPTH = 100
"""A node keeps its own transfers until they are this many blocks deep."""
SOON_NS = NS // 10
"""A node is also checked this long after a reorganisation, when it is most likely to miss a transfer."""
ANY_HEIGHT = 2**31
UNFUNDED, GAP = "bad-tx-balance", "bad-tx-sequence-gap"


class _Accepted(Struct, eq=False):
    """A transfer that a node has accepted from its user.

    life_ns: when that node had started.
    reason: why the node has reported it as dropped, or None if it has not.
    is_checked: whether that reason has been verified.
    came_back: whether the node has accepted it again since the drop.
    had_old_rules: whether the node had not yet adopted an upgrade when it dropped the transfer.
    """

    transfer: Payment
    at_ns: int
    life_ns: int
    reason: str | None = None
    is_checked: bool = False
    came_back: bool = False
    had_old_rules: bool = False


class _Books(Struct, eq=False):
    """The transfers that one node has accepted from its user.

    unmined: the accepted transfers that are not in the node's chain.
    cancelled: the (sender, sequence) pairs that its operator has dropped.
    """

    host: Host
    chain: ChainView
    accepted: dict[bytes, _Accepted] = {}
    unmined: dict[bytes, _Accepted] = {}
    cancelled: dict[Slot, None] = {}


class PaymentChecker:
    """Checks that each transfer accepted through `submit` is mined, is pending, or is dropped for a true reason."""

    def __init__(self, case: Case) -> None:
        self._case = case
        self._history = History(case.oracle)
        self._books: dict[str, _Books] = {}
        self._holders: dict[bytes, dict[str, None]] = {}
        """By txid, the nodes that have accepted a transfer into their mempools or from their users."""

    @property
    def accepted(self) -> int:
        """The number of transfers that nodes have accepted."""
        return sum([len(books.accepted) for books in self._books.values()])

    @property
    def dropped(self) -> int:
        """The number of accepted transfers that are currently reported as dropped."""
        return sum([each.reason is not None for books in self._books.values() for each in books.unmined.values()])

    # --- what users do

    def submit(self, host: Host, raw: bytes, then: Callable[[bool], None] = lambda is_accepted: None) -> None:
        """Submit a valid transfer as a user would. `then` is called with whether the node has accepted it."""
        transfer = self._case.oracle.judge_transfer(raw, ANY_HEIGHT)
        self._history.add(transfer)

        def answered(answer: Answer) -> None:
            if not isinstance(answer, Refused):
                books = self._books_of(host)
                accepted = _Accepted(transfer, self._case.now_ns, host.started_ns)
                books.accepted[transfer.txid] = books.unmined[transfer.txid] = accepted
                self._holders.setdefault(transfer.txid, {})[host.name] = None
            then(not isinstance(answer, Refused))

        host.ask(SubmitTransfer(raw), answered)

    def cancel(self, host: Host, txid: bytes, then: Callable[[], None]) -> None:
        """Drop a submitted transfer as the node's operator would. `then` is called when the node has answered."""
        transfer = self._history.get(txid)
        assert transfer is not None, "only what was submitted here is cancelled"
        self._books_of(host).cancelled[slot_of(transfer)] = None
        host.ask(DropTransfer(txid), lambda answer: then())

    def _books_of(self, host: Host) -> _Books:
        if host.name not in self._books:
            self._books[host.name] = _Books(host, ChainView(self._case.oracle.genesis))
        return self._books[host.name]

    # --- events

    def published(self, host: Host, event: Event) -> None:
        """Track mempool entries and drops, and schedule a check soon after a reorganisation."""
        books = self._books.get(host.name)
        if isinstance(event, TransferAccepted):
            self._entered(host, event.transfer.txid, event.transfer.raw)
        elif books is None:
            return
        elif isinstance(event, TransferDropped) and (accepted := books.accepted.get(event.transfer.txid)):
            accepted.reason, accepted.is_checked, accepted.came_back = event.reason, False, False
            accepted.had_old_rules = not host.has_todays_rules
        elif isinstance(event, NewTip) and event.disconnected:
            host.later(SOON_NS, partial(self._check, books))

    def _entered(self, host: Host, txid: bytes, raw: bytes) -> None:
        """Record that a transfer has entered a host's mempool, and whether that host had dropped it before."""
        if self._history.get(txid) is None:
            try:
                self._history.add(self._case.oracle.judge_transfer(raw, ANY_HEIGHT))
            except BrokenRuleError:  # the transfer checker reports that
                return
        self._holders.setdefault(txid, {})[host.name] = None
        books = self._books.get(host.name)
        if books is not None and (accepted := books.accepted.get(txid)) and accepted.reason is not None:
            accepted.came_back = True

    # --- at regular intervals

    def look(self) -> None:
        """Check that each node accounts for every transfer that it has accepted."""
        for books in self._books.values():
            self._check(books)

    def _check(self, books: _Books) -> None:
        """Check that each unmined transfer of one node is now mined, is rightly pending, or is rightly dropped."""
        if not self._update(books):
            return
        pending = books.host.node.queries.pending
        for txid, accepted in list(books.unmined.items()):
            transfer = accepted.transfer
            if books.chain.has(transfer):
                del books.unmined[txid]
                accepted.reason = None
            elif pending.get(txid) is not None:
                self._check_pending(books, accepted)
            else:
                self._check_dropped(books, accepted)

    def _update(self, books: _Books) -> bool:
        """Update the view of a node's chain, and mark disconnected transfers as unmined.

        Returns False if the node cannot be checked now.
        """
        host = books.host
        if not host.is_running or host.is_paused or not is_honest(host) or host.node.queries.is_settling:
            return False
        tip = self._case.oracle.blocks.get(host.node.queries.tip.hash)
        if tip is None or tip.fault is not None:
            return False
        self._history.index_new_blocks()
        for transfer, depth in books.chain.move_to(tip):
            if (accepted := books.accepted.get(transfer.txid)) is None:
                continue
            if depth < KEPT_DEPTH:
                books.unmined[transfer.txid] = accepted
            else:
                books.unmined.pop(transfer.txid, None)
        return True

    def _check_pending(self, books: _Books, accepted: _Accepted) -> None:
        """Report a pending transfer that was revived after a drop, conflicts, or has its sequence offered again."""
        transfer, host = accepted.transfer, books.host
        pending = host.node.queries.pending
        if accepted.reason is not None:
            others = [name for name in self._holders[transfer.txid] if name != host.name]
            if not (self._history.blocks_with(transfer) or (others and accepted.came_back)):
                self._accuse(
                    "dropped-payment-offered", host, transfer, f"was dropped ({accepted.reason}) and is pending"
                )
            # It is a peer's transfer now, for which the node owes nothing.
            del books.unmined[transfer.txid], books.accepted[transfer.txid]
        elif books.chain.conflicts_with(transfer):
            self._accuse("payment-not-dropped", host, transfer, "is pending, though it conflicts with the chain")
        elif pending.next_sequence(transfer.sender) <= transfer.sequence:
            self._accuse("payment-lost", host, transfer, "is pending, but its sequence is offered for the next payment")

    def _check_dropped(self, books: _Books, accepted: _Accepted) -> None:
        """Report a transfer that is neither mined nor pending, unless the node gives a true reason for dropping it."""
        transfer, host = accepted.transfer, books.host
        record = host.node.queries.dropped(transfer.txid)
        if record is None:
            text = "is neither mined nor pending, and the node gives no reason"
            self._accuse("payment-lost", host, transfer, text)
        elif not accepted.is_checked or record.reason != accepted.reason:
            accepted.reason, accepted.is_checked = record.reason, True
            if not self._is_true(books, accepted, record.reason):
                self._accuse("false-drop-reason", host, transfer, f"is dropped as '{record.reason}', which is not true")

    # --- reasons

    def _is_true(self, books: _Books, accepted: _Accepted, reason: str) -> bool:
        """Return True if the history of the run supports a node's reason for dropping a transfer.

        A reason that holds for an earlier transfer of the same sender counts too, because later transfers depend on it.
        """
        transfer, history = accepted.transfer, self._history
        limits = books.host.node.queries.mempool.limits
        earlier = history.up_to(transfer)
        match reason:
            case "replaced":
                rivals = [rival for each in earlier for rival in history.rivals(each) if rival.fee > each.fee]
                return any(books.host.name in self._holders.get(rival.txid, ()) for rival in rivals)
            case "conflict" | "bad-tx-sequence-used":
                # The node need not have the block any more, since a crash may have come before its commit. Blocks
                # of a node with old rules are invalid for the oracle, which therefore does not know their transfers.
                rivals = [rival for each in earlier for rival in history.rivals(each)]
                return any(accepted.had_old_rules or history.blocks_with(rival) for rival in rivals)
            case "bad-tx-balance":
                return bool(history.funding(transfer)) and any(map(history.is_contested, history.ancestry(transfer)))
            case "dropped":
                return any(slot_of(each) in books.cancelled for each in earlier)
            case "mempool-full":
                return history.bytes > limits.max_bytes
            case "expired":
                oldest_ns = min([books.accepted[each.txid].at_ns for each in earlier if each.txid in books.accepted])
                return self._case.now_ns - oldest_ns >= limits.expiry_s * NS
        return False

    # --- at the end

    def waiting(self, hosts: Iterable[Host]) -> list[tuple[Host, Payment]]:
        """Return the accepted transfers that these nodes have neither mined nor dropped, without an excuse."""
        found = []
        for books in [self._books[host.name] for host in hosts if host.name in self._books]:
            self._check(books)
            kept = [each for each in books.unmined.values() if each.reason is None]
            found += [(books.host, each.transfer) for each in kept if not self._may_wait(books, each)]
        return found

    def _may_wait(self, books: _Books, accepted: _Accepted) -> bool:
        """Return True if the node reports a sequence gap or missing funds for a transfer, and is not to blame."""
        obstacle = books.host.node.queries.pending.obstacle(accepted.transfer.txid)
        if obstacle == GAP:
            return self._has_lost_predecessor(books, accepted.transfer)
        return obstacle == UNFUNDED and self._has_lost_funding(books, accepted)

    def _has_lost_predecessor(self, books: _Books, transfer: Payment) -> bool:
        """Return True if the node dropped the sender's next transfer for a rival that is not in the chain either."""
        sequence = self._case.oracle.state(books.chain.tip).account(transfer.sender).sequence
        missing = [books.unmined.get(each.txid) for each in self._history.up_to(transfer) if each.sequence == sequence]
        reasons = [each.reason for each in missing if each is not None]
        return bool(reasons) and all(reason in ("replaced", "conflict") for reason in reasons)

    def _has_lost_funding(self, books: _Books, accepted: _Accepted) -> bool:
        """Return True if a transfer has lost its funding in a way that its node cannot be expected to notice.

        A node need not notice that another node has dropped the funding, a conflict while it was down, or a conflict of
        the funding's funding.
        """
        transfer, history, host = accepted.transfer, self._history, books.host
        funding = history.funding(transfer)
        if all(map(books.chain.has, funding)):
            return False
        if accepted.life_ns == host.started_ns and all(map(books.chain.conflicts_with, funding)):
            return False
        sources = [each for source in funding for each in history.ancestry(source)]
        return any(history.is_contested(each) or self._is_dropped(each) for each in sources)

    def _is_dropped(self, transfer: Payment) -> bool:
        """Return True if any node that accepted a transfer has reported it as dropped."""
        accepted = [books.unmined.get(transfer.txid) for books in self._books.values()]
        return any(each is not None and each.reason is not None for each in accepted)

    def examine(self, hosts: Iterable[Host], blocks: int) -> None:
        """Report each transfer that is still waiting.

        `blocks` is the number of blocks with free space that did not include it.
        """
        for host, transfer in self.waiting(hosts):
            self._accuse(
                "payment-not-mined", host, transfer, f"is still pending after {blocks} blocks with room for it"
            )

    def _accuse(self, rule: str, host: Host, transfer: Payment, text: str) -> None:
        which = f"{shown(transfer.txid)} (account {transfer.sender.hex()[:8]}, sequence {transfer.sequence})"
        self._case.accuse(rule, host, f"its accepted transfer {which} {text}")
