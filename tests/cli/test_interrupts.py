"""Ctrl-C stops every paying command. Nothing is submitted afterwards, and the error names what was sent before.

Any other failure after a payment names it too.
"""

import errno
import itertools
import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import click
import pytest

from pychain.cli import confirming, secret, sending, stamp
from pychain.client import UnreachableError
from pychain.client.client import LooplessClient
from pychain.client.outages import OutageWait
from pychain.client.waiting import BlockingScheduler
from pychain.system.layout import FAUCET_FILE, OUTAGE_FILE
from pychain.wallet.keys import dev_key
from pychain.wallet.keystore import locks
from pychain.wallet.keystore.faucet import encode_faucet_key
from tests.cli.members import Member
from tests.cli.payer import MINER, PASSWORD, PAYEE, fund, mine
from tests.cli.run import EXIT_FAILURE, EXIT_UNREACHABLE, Shell
from tests.daemon.process import Daemon
from tests.extras.apps.chain import FILES
from tests.support.ports import reserve_port
from tests.support.waiting import wait_until

COMMANDS = {
    "send": f"wallet send {PAYEE} 1",
    "send all": f"wallet send {PAYEE} all",
    "send multisig": f"wallet send {PAYEE} 1 --account either",
    "bump": "wallet bump {txid}",
    "broadcast": "wallet broadcast signed.json",
    "publish": f"wallet shared create club main {PAYEE} {MINER} --publish",
    "stamp": "stamp rows.csv --force",
    "call": "app call land visit name=ann --fee 0.001 --wait",
    "import": "app import land visit rows.csv --fee 0.001 --wait",
    "dev faucet": f"faucet {PAYEE} 1",
    "private faucet": f"faucet {PAYEE} 1",
}


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Daemon]:
    """A node whose peer is off, so that payments also wait for that peer."""
    settings = {"apps": [str(FILES / "land.py")], "connect": [f"127.0.0.1:{reserve_port()}"]}
    with Daemon(tmp_path_factory.mktemp("interrupts") / "node", network="dev", **settings).wait_ready() as daemon:
        yield daemon


@pytest.fixture
def alice(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, node: Daemon, tmp_path: Path) -> Member:
    monkeypatch.setenv("PYCHAIN_PASSWORD", PASSWORD)
    member = Member(capsys, tmp_path / "alice", node)
    monkeypatch.chdir(member.folder)
    return member


@pytest.fixture(autouse=True)
def counted_outage_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    """Ends the wait for the peer after two pauses, so that a payment has the same waits on a busy machine."""
    monkeypatch.setattr(sending, "OUTAGE_WAIT_S", 2500)
    monkeypatch.setattr(
        sending, "OutageWait", lambda _, grant_s: OutageWait(itertools.count(step=1000).__next__, grant_s)
    )


@pytest.fixture(autouse=True)
def default_ctrl_c() -> Iterator[None]:
    """A shell starts a background job with SIGINT ignored."""
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    signal.signal(signal.SIGINT, before)


class User:
    """Answers the prompts of a command, and presses Ctrl-C at one of its waits.

    A wait is a prompt, a lock, a pause, the writing of a proof, or the start or the end of a request.
    """

    def __init__(self, patch: pytest.MonkeyPatch, node: Daemon, waits_before_ctrl_c: int) -> None:
        self._node = node
        self._waits_left = waits_before_ctrl_c
        self._height = node.height
        self._earlier = set(node.rpc("getrawmempool"))
        self.sent_at_ctrl_c: set[str] | None = None
        patch.delenv("PYCHAIN_PASSWORD")
        patch.setattr(confirming, "is_interactive", lambda: True)
        patch.setattr(secret, "_require_terminal", lambda _: None)
        patch.setattr(click, "confirm", self._after_wait(lambda *_, **__: True))
        patch.setattr(secret, "_prompt_hidden", self._after_wait(lambda _: PASSWORD))
        for owner, name in ((locks, "wait_for_lock"), (BlockingScheduler, "sleep"), (stamp, "replace_proof")):
            patch.setattr(owner, name, self._after_wait(getattr(owner, name)))
        for name in ("call", "batch"):
            patch.setattr(LooplessClient, name, self._between_waits(getattr(LooplessClient, name)))

    def list_sent(self) -> set[str]:
        """Returns the txids that the node has accepted from the command."""
        txids = set(self._node.rpc("getrawmempool"))
        for height in range(self._height + 1, self._node.height + 1):
            txids.update(self._node.rpc("getblock", self._node.rpc("getblockhash", height))["tx"][1:])
        return txids - self._earlier

    def _wait(self) -> None:
        self._waits_left -= 1
        if self._waits_left == -1:
            self.sent_at_ctrl_c = self.list_sent()
            assert signal.getsignal(signal.SIGTERM) != signal.SIG_IGN
            signal.raise_signal(signal.SIGINT)

    def _after_wait(self, function: Callable[..., Any]) -> Callable[..., Any]:
        def call(*args: Any, **options: Any) -> Any:
            self._wait()
            return function(*args, **options)

        return call

    def _between_waits(self, request: Callable[..., Any]) -> Callable[..., Any]:
        async def call(client: LooplessClient, method: object, *args: Any, **options: Any) -> Any:
            if method == "uptime":  # only a data directory that is not the node's own needs this probe
                return 0
            self._wait()
            if str(method).startswith("waitfor"):
                mine(self._node)
            result = await request(client, method, *args, **options)
            self._wait()
            return result

        return call


def prepare_command(name: str, alice: Member, node: Daemon, attempt: int) -> list[str]:
    """Returns the words of a command, and creates what it needs to make a new payment."""
    txid = ""
    fund(node, alice.address, 2)
    Path("rows.csv").write_text(f"name\nguest {attempt}\n")
    if name == "send multisig":
        fund(node, alice.json("shared", "create", "either", "--of", 1, "main", MINER)["address"], 2)
    elif name == "bump":
        txid = alice.json("send", PAYEE, "all")["txid"]
    elif name == "broadcast":
        alice.json("send", PAYEE, 1, "--offline", "--output", "signed.json")
    elif name == "private faucet":
        (alice.datadir / FAUCET_FILE).write_bytes(encode_faucet_key(dev_key(3)))
    (alice.datadir / OUTAGE_FILE).unlink(missing_ok=True)
    return COMMANDS[name].format(txid=txid).split()


@pytest.mark.parametrize(
    "name", [name if name == "send" else pytest.param(name, marks=pytest.mark.wide) for name in COMMANDS]
)
def test_ctrl_c_at_each_wait_stops_the_command_and_names_what_was_sent(
    name: str, alice: Member, node: Daemon, capsys: pytest.CaptureFixture[str]
) -> None:
    has_sent = set()
    for waits in itertools.count():
        words = prepare_command(name, alice, node, waits)
        with pytest.MonkeyPatch.context() as patch:
            user = User(patch, node, waits)
            result = Shell(capsys, *alice.options)(*words, "--json")
        if user.sent_at_ctrl_c is None:
            break

        sent = user.list_sent()
        assert (result.code, sent) == (EXIT_FAILURE, user.sent_at_ctrl_c), result
        message = json.loads(result.err.splitlines()[-1])["error"]["message"]
        assert message.startswith("interrupted")
        assert set(re.findall(r"the transfer (\w+) was sent", message)) <= sent
        # Until the node has answered, an import only counts its calls.
        if "At least 0 of 1 calls" not in result.err:
            assert all(txid in message for txid in sent), result
        has_sent.add(bool(sent))

    assert result.code == 0, result
    assert has_sent == {False, True}


@pytest.mark.parametrize("code", [errno.ENOSPC, errno.EPIPE], ids=errno.errorcode.get)
@pytest.mark.parametrize(
    "name", [name if name == "send" else pytest.param(name, marks=pytest.mark.wide) for name in COMMANDS]
)
def test_failure_to_print_the_result_names_what_was_sent(
    name: str, code: int, alice: Member, node: Daemon, capsys: pytest.CaptureFixture[str]
) -> None:
    words = prepare_command(name, alice, node, 0)
    echo = click.echo

    def echo_only_errors(*args: Any, **options: Any) -> None:
        if not options.get("err") and user.list_sent():
            raise OSError(code, os.strerror(code))
        echo(*args, **options)

    with pytest.MonkeyPatch.context() as patch:
        user = User(patch, node, waits_before_ctrl_c=sys.maxsize)
        patch.setattr(click, "echo", echo_only_errors)
        result = Shell(capsys, *alice.options)(*words, "--json")

    message = json.loads(result.err.splitlines()[-1])["error"]["message"]
    assert result.code == EXIT_FAILURE
    assert {message.count(txid) for txid in user.list_sent()} == {1}
    assert "again" not in message


def test_warning_that_cannot_be_printed_does_not_hide_the_txid(
    alice: Member, node: Daemon, monkeypatch: pytest.MonkeyPatch
) -> None:
    warn = Mock(side_effect=OSError(errno.ENOSPC, "No space left on device"))
    monkeypatch.setattr(sending, "warn", warn)
    fund(node, alice.address, 2)

    assert alice.json("send", PAYEE, 1)["txid"] in node.rpc("getrawmempool")
    assert warn.called


def test_traceback_of_a_bug_names_what_was_sent(alice: Member, node: Daemon, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sending, "print_result", Mock(side_effect=ZeroDivisionError))
    fund(node, alice.address, 2)

    with pytest.raises(ZeroDivisionError) as raised:
        alice("send", PAYEE, 1)

    [txid] = node.rpc("getrawmempool")
    assert txid in raised.value.__notes__[0]


def test_faucet_says_that_it_may_have_paid_if_its_answer_is_lost(
    online: Shell, monkeypatch: pytest.MonkeyPatch
) -> None:
    call = LooplessClient.call

    async def lose_answer(client: LooplessClient, method: str, *args: Any, **options: Any) -> Any:
        result = await call(client, method, *args, **options)
        if method == "sendnewtransaction":
            raise UnreachableError("the node has restarted")
        return result

    monkeypatch.setattr(LooplessClient, "call", lose_answer)
    monkeypatch.setattr("pychain.cli.faucet.WAIT_S", 0)

    result = online("faucet", PAYEE, "1")

    assert result.code == EXIT_UNREACHABLE
    assert re.search("may have the transfer [0-9a-f]{64}, so repeat the command with --idempotency-key", result.err)


@pytest.mark.wide
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP], ids=lambda number: number.name)
def test_signal_ends_the_agent_that_a_change_of_the_wallet_has_restarted(
    alice: Member, monkeypatch: pytest.MonkeyPatch, number: signal.Signals
) -> None:
    agents = []
    start = subprocess.Popen

    def start_agent(command: list[str], **options: Any) -> Any:
        # A process from the warm server would not inherit the command's signals, so `env` starts a new one.
        agents.append(start(["env", *command], **options))
        return agents[-1]

    alice.json("unlock")
    try:
        monkeypatch.setattr(subprocess, "Popen", start_agent)
        alice.json("address", "--new", "rent")
        [agent] = agents

        os.kill(agent.pid, number)
        wait_until(lambda: "unlocked_until" not in alice.json("list")[0])
    finally:
        alice.json("lock")
