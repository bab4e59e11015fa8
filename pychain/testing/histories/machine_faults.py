"""Conditions of the program's machine. Each is a context manager, during which a journey makes some of its moves.

A program is idle at nearly every moment, and many bugs lie between two of its own writes. So each fault first gives the
program a backlog, and strikes after a drawn number of its write calls. Only Linux counts those. Elsewhere, the fault
strikes after a drawn time.
"""

import resource
import sys
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from random import Random

import psutil

from pychain.base.text import counted
from pychain.system.sleeping import sleep_blocking
from pychain.testing.histories.bounds import Fault
from pychain.testing.histories.journal import Step
from pychain.testing.histories.stage import Stage
from pychain.testing.loop import steady_s
from pychain.testing.supervisor import Supervisor

MOST_WRITES = (8, 30, 60)
"""The limits of the number of writes before a strike. A commit of SQLite has about ten."""
WRITE_POLL_S = 0.00005
WRITE_WAIT = 2
"""How many reaction times to wait for the program's next write."""
SIGTERM_S = 2.0
"""How long a program may take to end after SIGTERM. It is killed then, as by a service manager."""
FULL_DISKS = 4
"""How often the disk is full during one backlog."""
WRITES_WITH_SPACE = (15, 35)
"""The range of the number of writes between those moments. It lets the program commit something after a failure."""
BACKLOG = 4


def can_count_writes() -> bool:
    return sys.platform == "linux" and hasattr(psutil.Process, "io_counters")


class _Writes:
    """Watches the write calls of a program's processes. They include failed ones, and those to pipes.

    idle_s: after this time without a write, the program has finished its work.
    """

    def __init__(self, program: Supervisor, idle_s: float) -> None:
        self.processes = program.list_processes()
        self._idle_s = idle_s
        self._start = 0

    def count(self) -> int:
        total = 0
        for process in self.processes:
            with suppress(psutil.Error):
                total += process.io_counters().write_count
        return total

    def begin_counting(self) -> None:
        if can_count_writes():
            self._start = self.count()

    def await_count(self, wanted: int) -> int:
        """Wait for this many writes since `begin_counting`, or until the program is idle. Returns how many came."""
        if not can_count_writes():
            sleep_blocking(self._idle_s / WRITE_WAIT * wanted / max(MOST_WRITES))
            return wanted
        seen, last_write_s = 0, steady_s()
        while (count := self.count() - self._start) < wanted:
            if count > seen:
                seen, last_write_s = count, steady_s()
            elif steady_s() > last_write_s + self._idle_s:
                break
            sleep_blocking(WRITE_POLL_S)
        return count


def _strike_amid_work(
    stage: Stage, draw: Random, program: Supervisor, strike: Callable[[_Writes], None], *, blocks_actions: bool = False
) -> None:
    """Give a program a backlog, and call `strike` while the program works it off.

    If the backlog has fewer writes than were drawn, the program gets a second one, and the strike comes earlier.

    blocks_actions: whether the strike would make an action hang, so that it must come after them.
    """
    writes = _Writes(program, WRITE_WAIT * stage.pace.reaction_s)
    wanted = draw.randint(1, draw.choice(MOST_WRITES))
    uses_payments = not stage.can_act or bool(stage.bounds.watch and draw.random() < 0.5)

    def lurk(is_last_try: bool) -> bool:
        nonlocal wanted
        if (count := writes.await_count(wanted)) >= wanted or count <= 0 or is_last_try:
            strike(writes)
            return True
        wanted = 1 + wanted % max(count // 2, 1)
        return False

    for is_last_try in (False, True):
        if uses_payments:
            if Fault.PAUSE not in stage.bounds.without:
                program.pause()
            try:
                _make_backlog_of_payments(stage, draw, program)
                writes.begin_counting()
            finally:
                program.resume()
            has_struck = lurk(is_last_try)
        elif blocks_actions:
            stage.work(draw)
            writes.begin_counting()
            has_struck = lurk(is_last_try=True)
        else:
            writes.begin_counting()
            with ThreadPoolExecutor(1) as pool:
                lurking = pool.submit(lurk, is_last_try)
                for _ in range(draw.randint(2, BACKLOG)):
                    stage.functions.act(draw)
                has_struck = lurking.result()
        if has_struck:
            return


def _make_backlog_of_payments(stage: Stage, draw: Random, program: Supervisor) -> None:
    count = draw.randint(2, BACKLOG)
    if stage.is_on_fork:
        stage.payers.pay(draw)
        return
    with stage.journal.summarising():
        for _ in range(count):
            stage.payers.pay(draw)
            stage.mine(draw, 1)
        if stage.bounds.confirmations > 1:
            stage.mine(draw, stage.bounds.confirmations - 1)
    text = f"{counted(count, 'block')} with a payment each get their confirmations"
    meanwhile = f", while {stage.programs.name(program)} is paused" if program.is_paused else ""
    stage.journal.record(f"{text}, to height {stage.nodes.leader.tip.height:,}{meanwhile}")


@contextmanager
def kill(stage: Stage, draw: Random) -> Iterator[None]:
    """The program gets SIGKILL or SIGTERM amid its work, and is started again after the block."""
    program = draw.choice(stage.programs.all)
    step = stage.deal(draw, (Step.SIGKILL, Step.SIGKILL, Step.SIGKILL, Step.SIGTERM))
    has_struck = False

    def strike(_: _Writes) -> None:
        nonlocal has_struck
        has_struck = program.interrupt(SIGTERM_S if step is Step.SIGTERM else None)

    _strike_amid_work(stage, draw, program, strike)
    if not has_struck:  # it has exited by itself, which must not be hidden
        stage.programs.handle_exits()
        yield
        return
    stage.journal.record(f"{stage.programs.name(program)} gets {step.singular} amid that work", step)
    try:
        yield
    except Exception:
        if not program.belongs_to_test:  # later tests need it
            stage.programs.start(program)
        raise
    stage.journal.record(f"{stage.programs.name(program)} is started again")
    stage.programs.start(program)
    stage.await_reaction()


@contextmanager
def pause(stage: Stage, draw: Random) -> Iterator[None]:
    program = draw.choice(stage.programs.all)
    try:
        _strike_amid_work(stage, draw, program, lambda _: program.pause(), blocks_actions=True)
        stage.journal.record(
            f"{stage.programs.name(program)} is paused amid that work", Step.PAUSE, int(program.is_paused)
        )
        yield
    finally:
        program.resume()
    stage.journal.record(f"{stage.programs.name(program)} continues")


@contextmanager
def full_disk(stage: Stage, draw: Random) -> Iterator[None]:
    """Some single writes to the program's files fail, because the limit of their size is zero for a moment."""
    program = draw.choice(stage.programs.all)
    gaps = [draw.randint(*WRITES_WITH_SPACE) for _ in range(FULL_DISKS)]
    count = 0

    def strike(writes: _Writes) -> None:
        nonlocal count
        for gap in gaps:
            # On a busy machine, several writes can fail before this thread notices the first. But most programs
            # print an error, and then wait for us.
            with program.pausing_at_output():
                earlier_writes = writes.count()
                try:
                    _limit_files(writes.processes, 0)
                    writes.begin_counting()
                    writes.await_count(1)
                finally:
                    _limit_files(writes.processes, usual)
                    writes.begin_counting()
                has_written = writes.count() != earlier_writes
            count += has_written
            if not has_written or writes.await_count(gap) < gap:
                return

    usual = resource.getrlimit(resource.RLIMIT_FSIZE)[0]  # the program has inherited it
    try:
        _strike_amid_work(stage, draw, program, strike)
    finally:
        _limit_files(program.list_processes(), usual)  # a new child has inherited the limit of its moment
    if count:
        stage.programs.may_exit.add(program)
        stage.journal.record(
            f"the disk of {stage.programs.name(program)} is full for {counted(count, 'write')}", Step.FULL_DISK, count
        )
    yield


def _limit_files(processes: Sequence[psutil.Process], size: int) -> None:
    """Make each write to a file fail that goes beyond `size` bytes. Pipes and sockets are not affected."""
    assert sys.platform == "linux"
    for process in processes:
        # psutil's `rlimit` first checks the process, which takes about as long as the program's next write.
        with suppress(OSError, ValueError):  # the process has ended, or has lowered its own hard limit
            _, hard_limit = resource.prlimit(process.pid, resource.RLIMIT_FSIZE)
            resource.prlimit(process.pid, resource.RLIMIT_FSIZE, (size, hard_limit))
