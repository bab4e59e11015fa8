"""`Program`, the program under test as a process that ends with its test."""

from pychain.testing.runtime import WAIT_S
from pychain.testing.supervisor import Supervisor


class Program:
    """The program under test, as a process with its children. Get one from `Node.start_program`."""

    def __init__(self, supervisor: Supervisor) -> None:
        self._supervisor = supervisor

    @property
    def output(self) -> str:
        """All that the program has written to its standard output and error so far, in all its starts."""
        return self._supervisor.output.read()

    def wait_output(self, text: str, timeout: float = WAIT_S) -> str:
        """Returns the next line of `output` that contains `text`, after the line that it returned last.

        Raises WaitError if there is none within `timeout` seconds. The test fails at once if the program ends without
        such a line.
        """
        return self._supervisor.wait_output(text, timeout)

    def kill(self) -> None:
        """Kill the program and its children with SIGKILL. Does nothing if it is not running. Its files stay."""
        self._supervisor.report_exit()
        self._supervisor.kill()

    def stop(self, timeout: float = WAIT_S) -> int:
        """Send SIGTERM to the program, and wait until all its processes have ended.

        A child gets the signal only if its parent exits before it, because a parent such as `uv run` passes it on.

        Returns the command's exit code, which is -15 if the command does not handle the signal. Wrappers such as
        `go run` and `npm start` give that code even if their child has ended cleanly. No code fails the test, so assert
        it. If the program has not ended after `timeout` seconds, it is killed, and the test fails. The test also fails
        if the program was stopped or killed before.
        """
        return self._supervisor.stop(timeout)

    def pause(self) -> None:
        """Freeze the program and its children, as SIGSTOP does, until `resume`. Does nothing if it is not running.

        Its connections stay open, and it keeps its locks. `stop`, `kill` and `restart` also end a pause.
        """
        self._supervisor.pause()

    def resume(self) -> None:
        """Let the program continue after `pause`. Does nothing if it is not paused."""
        self._supervisor.resume()

    def restart(self, timeout: float = WAIT_S) -> None:
        """Kill the program if it is running, and start the same command again.

        timeout: how many seconds a program with a `port` may need until it listens there.
        """
        self._supervisor.restart(timeout)

    def wait(self, timeout: float = WAIT_S) -> None:
        """Wait until a program that does one job has exited. The test fails unless its exit code is 0.

        Raises WaitError if it has not exited after `timeout` seconds.
        """
        supervisor = self._supervisor
        supervisor.network.wait(supervisor.has_succeeded, timeout, f"the program {supervisor.name} to exit")

    def __repr__(self) -> str:
        return f"<Program {self._supervisor.name}>"


def supervisor_of(program: Program) -> Supervisor:
    """Returns the object through which the kit controls a program."""
    return program._supervisor
