"""`History`, with which a test states what must hold, and lets pychain draw what happens."""

from collections import defaultdict
from collections.abc import Callable, Sequence
from numbers import Integral, Real
from random import Random

from pychain.base.text import counted
from pychain.client.arguments import check_type
from pychain.testing.conditions import locate_caller
from pychain.testing.current_test import CURRENT_TEST
from pychain.testing.errors import ProgramError
from pychain.testing.histories.bounds import Bounds, Fault, check_range
from pychain.testing.histories.functions import check_function
from pychain.testing.histories.journal import Step
from pychain.testing.histories.rounds import Rounds, explain_absence
from pychain.testing.histories.settling import Settling
from pychain.testing.histories.stage import Stage
from pychain.testing.histories.view import MinedTransfer
from pychain.testing.loop import steady_s
from pychain.testing.node import Node
from pychain.testing.programs import Program, supervisor_of
from pychain.testing.wallet import Wallet

ROUNDS = 10
MAX_ROUNDS = 1_000_000
TIMEOUT_S = 8.0
BLOCKS_PER_ROUND = 3_000
"""More than a round mines. The clocks are moved on if this many blocks would be dated too far ahead."""


class History:
    """Draws what happens to a program, and checks the test's statements against it.

    Register the program's actions with `action`, and what must hold with `always` and `eventually`. Then call `run`.
    The history comes from the seed of the node's network. It uses no key except those of `spend_from` and `drain`.

    node: the node that the program uses. Other nodes of its network mine the forks.
    programs: results of `Node.start_program`, which the history also kills and pauses. A library in a thread has none.
    watch: the wallets or addresses that the program watches. The history pays them, and lets them mine.
    memos: the memos that the program knows. Most payments have one, and the others have odd memos. The test may append
        to `watch` and `memos` during the run.
    spend_from: wallets whose keys somebody else also uses at any moment, to pay and to bump or cancel their transfers.
    drain: wallets that the history empties while nothing is pending, and fills again at the end of the round.
    refill: wallets or addresses that get coins whenever they have few, such as the program's own account.
    confirmations: how many the program waits for.
    deepest_reorg: the most blocks that a reorganisation undoes. The default is one less than `confirmations`.
    without: the faults that the program does not promise to survive, such as `["drop", "full_disk"]`.
    load_balanced: the program calls its nodes through a load balancer, so an answer can come from one that is behind.
    supervised: a program that exits is started again, as by systemd. Otherwise its exit fails the test, unless its
        disk was full. The report and the summary show each exit.
    """

    def __init__(
        self,
        node: Node,
        *programs: Program,
        watch: Sequence[Wallet | str] = (),
        memos: Sequence[str | bytes] = (),
        spend_from: Sequence[Wallet] = (),
        drain: Sequence[Wallet] = (),
        refill: Sequence[Wallet | str] = (),
        confirmations: int = 1,
        deepest_reorg: int | None = None,
        without: Sequence[str] = (),
        load_balanced: bool = False,
        supervised: bool = False,
    ) -> None:
        check_type("node", node, Node, "a node such as net[0], from a network without `async with`")
        for program in programs:
            check_type("a program", program, Program, "a result of node.start_program")
            if supervisor_of(program).network is not node.network:
                raise ValueError(f"{program!r} was started by a node of another network")
        check_type("confirmations", confirmations, Integral, "a whole number")
        bounds = Bounds(
            watch=watch,
            memos=memos,
            spend_from=spend_from,
            drain=drain,
            refill=refill,
            confirmations=confirmations,
            deepest_reorg=max(confirmations - 1, 0) if deepest_reorg is None else deepest_reorg,
            without=without,
            load_balanced=load_balanced,
            supervised=supervised,
        )
        self._node = node
        self._stage = Stage(node, [*dict.fromkeys(map(supervisor_of, programs))], bounds)
        self._stage.payers.check_accounts()
        self._has_run = False
        node.network._unused_histories[self] = locate_caller()

    # --- what the test states

    def action[F: Callable[[Random], object]](self, function: F) -> F:
        """A decorator for a function that asks the program for something, such as a withdrawal.

        The function gets a `random.Random`, from which it draws all its choices. One call in five gets the same numbers
        as an earlier call, as after a customer's retry. A report shows what it has returned. It must not mine.

        It is also called while the program or its node is down. Once a fault has begun in a round, an exception other
        than AssertionError is therefore only recorded. After the round, that call is repeated until it works, and
        fails the test if it still raises after the `timeout` of `run`.
        """
        check_function("action", function, "draw")
        self._stage.functions.actions.append(function)
        return function

    def always[F: Callable[[], object]](self, function: F) -> F:
        """A decorator for a function that asserts what holds after every step, however far the program lags.

        Its exceptions are treated like those of an `action`. It is not called while a program is paused.
        """
        check_function("always", function)
        self._stage.functions.always.append(function)
        return function

    def eventually[F: Callable[[], object]](self, function: F) -> F:
        """A decorator for a function that asserts what comes to hold when the faults have ended.

        At the end of each round, all transfers get their confirmations, and the function is called until it passes.
        Use `assert`, because `pytest.fail` ends the test at the first call.
        """
        check_function("eventually", function)
        self._stage.functions.eventually.append(function)
        return function

    # --- what its functions use

    def transfers(
        self,
        *,
        to: Wallet | str | None = None,
        sender: Wallet | str | None = None,
        confirmations: int = 1,
        rewards: bool = False,
    ) -> list[MinedTransfer]:
        """Returns the transfers of the active chain, oldest first. During a partition, that is the longest chain.

        to: only those to this wallet or address.
        sender: only those from this wallet or address.
        confirmations: only those with at least this many.
        rewards: also return the block rewards, whether they have matured or not.
        """
        check_range("confirmations", confirmations, 1, 2**32)
        stage = self._stage
        to, sender = (None if each is None else stage.payers.address_of(each) for each in (to, sender))
        return stage.nodes.read_chain().select(to, sender, confirmations, rewards)

    def received(
        self, to: Wallet | str, *, sender: Wallet | str | None = None, confirmations: int = 1, rewards: bool = False
    ) -> int:
        """Returns the sum of the amounts of `transfers` with these arguments, in base units."""
        check_type("to", to, (Wallet, str), "a wallet or an address")
        found = self.transfers(to=to, sender=sender, confirmations=confirmations, rewards=rewards)
        return sum(each.amount for each in found)

    def pay(
        self, draw: Random, to: Wallet | str | None = None, amount: int | None = None, memo: str | bytes | None = None
    ) -> None:
        """Let one of the history's payers pay, for example the invoice that an action has just created.

        What is not given is drawn. The payer may pay twice, and may later replace the payment, and the nodes may drop
        it. So a statement must read from `transfers` what has arrived.

        draw: the argument of the action.

        Raises RpcError if the node refuses the payment, and UnansweredError while the only node is down. A payer has
        about 100 coins, so larger amounts need a funded wallet in `spend_from`.
        """
        check_type("draw", draw, Random, "the argument of the action")
        self._stage.payers.pay_or_raise(draw, to, amount, memo)

    # --- the run

    def run(self, rounds: int = ROUNDS, timeout: float = TIMEOUT_S) -> dict[str, int]:
        """Draw the history, and raise the exception of the first statement that fails. Its note lists the steps.

        Returns how often each step has happened, by its name in pytest's summary, such as `"reorganisations"`.

        rounds: how many rounds to run, each with up to three faults. `--pychain-rounds` replaces it.
        timeout: for how many seconds the program may make no progress while a statement of `eventually` fails.

        Raises ValueError if the test has no statement.
        """
        __tracebackhide__ = True
        self._node.network._unused_histories.pop(self, None)
        self._check_run(rounds, timeout)
        self._has_run = CURRENT_TEST.has_history = True
        rounds = CURRENT_TEST.rounds or rounds
        stage, seed = self._stage, self._node.network.seed
        place = "the first steps, before any fault"
        try:
            start_s = self._warm_up(Random(f"{seed} 0"), timeout)
            deck = Rounds(stage)
            for number in range(1, rounds + 1):
                place = f"round {number} of {rounds}"
                self._run_round(deck, Random(f"{seed} {number}"), timeout, start_s)
            # The last round can have an effect on later work too.
            ending = Random(f"{seed} end")
            self._work_once(ending)
            self._settle(ending, timeout, 0)
            stage.nodes.count_requests()
        except BaseException as error:
            error.add_note(self._describe_failure(place, error))
            raise
        finally:
            stage.programs.hand_back()
        CURRENT_TEST.history_summaries.append(self._summarise(rounds))
        return {step.plural: stage.journal.counts[step] for step in Step}

    def _check_run(self, rounds: int, timeout: float) -> None:
        check_range("rounds", rounds, 1, MAX_ROUNDS)
        check_type("timeout", timeout, Real, "a number of seconds")
        if not timeout > 0:
            raise ValueError(f"`timeout` must be above 0 seconds, not {timeout}")
        if self._has_run:
            raise ValueError("this history has already run: create another one, or give `run` more rounds")
        functions = self._stage.functions
        if not (functions.always or functions.eventually):
            raise ValueError("this history would check nothing: state what must hold with `eventually` or `always`")
        self._stage.nodes.check_whole()

    def _warm_up(self, draw: Random, timeout_s: float) -> float:
        """Let the program work without faults, and measure its pace. Returns how many seconds its start has taken."""
        __tracebackhide__ = True
        stage, begun_s = self._stage, steady_s()
        _ = self._node.url  # simulated nodes run in real time from now on, as the program does
        stage.nodes.count_requests(forget=True)
        stage.programs.take_over()
        stage.payers.fund()
        start_timeout_s = max([program.start_timeout_s for program in stage.programs.all], default=0.0)
        self._work_once(draw)
        self._settle(draw, timeout_s, begun_s + start_timeout_s)
        start_s = steady_s() - min([program.started_s for program in stage.programs.all], default=begun_s)

        # The program has just finished a poll, so this is about its longest reaction.
        stage.pace.begin_measuring()
        self._work_once(draw)
        self._settle(draw, timeout_s, 0)
        stage.pace.end_measuring()
        return min(start_s, start_timeout_s)

    def _work_once(self, draw: Random) -> None:
        __tracebackhide__ = True
        for action in self._stage.functions.actions:
            self._stage.functions.call_action(action, draw.random())
        self._stage.payers.pay(draw)

    def _run_round(self, deck: Rounds, draw: Random, timeout_s: float, start_s: float) -> None:
        __tracebackhide__ = True
        stage, settling_draw = self._stage, Random(draw.random())
        stage.journal.begin_round()
        stage.programs.may_exit.clear()
        stage.payers.check_accounts()
        self._node._make_time_for(BLOCKS_PER_ROUND + 20 * stage.bounds.final_depth)
        deck.run(draw)
        self._settle(settling_draw, timeout_s, stage.programs.last_start_s + 2 * start_s + timeout_s)

    def _settle(self, draw: Random, timeout_s: float, not_before_s: float) -> None:
        __tracebackhide__ = True
        Settling(self._stage, draw, timeout_s, not_before_s).run()

    def _describe_failure(self, place: str, error: BaseException) -> str:
        stage, network = self._stage, self._node.network
        cause = f" at {stage.functions.blamed}" if stage.functions.blamed else ""
        lines = [f"Failed in {place}{cause}.", f"Seed {network.seed}. Bounds: {stage.bounds.describe()}.", "Steps:"]
        lines += [f"  {line}" for line in stage.journal.list_steps()]
        # pytest's report has the network's description already, and so has the error of a program.
        if CURRENT_TEST.folder is None and not isinstance(error, (ProgramError, KeyboardInterrupt)):
            lines.append(network.describe())
        return "\n".join(lines)

    def _summarise(self, rounds: int) -> str:
        stage, journal = self._stage, self._stage.journal
        absent: defaultdict[str | None, list[str]] = defaultdict(list)
        for fault in Fault:
            if not journal.has_happened(fault):
                absent[explain_absence(stage, fault)].append(fault)
        parts = {
            f"passed {counted(rounds, 'round')} of seed {self._node.network.seed}, with": journal.describe_counts(),
            "did not happen:": ", ".join(absent.pop(None, [])),
            "left out:": "; ".join(f"{', '.join(faults)} ({reason})" for reason, faults in absent.items()),
            "excused during faults:": ", ".join(f"{count:,} {name}" for name, count in journal.excused_errors.items()),
        }
        return "\n  ".join(f"{heading} {text}" for heading, text in parts.items() if text)
