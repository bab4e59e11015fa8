"""Whoever follows the advice of an interrupted command pays once, whenever the first request arrives."""

import random
import re
from contextlib import suppress
from pathlib import Path

import click
import pytest

import pychain.cli
from pychain.cli.main import cli
from pychain.cli.wallet_options import PayingCommand
from pychain.client import BlockingClient, RefusedError, UnreachableError
from pychain.client.client import LooplessClient
from pychain.client.waiting import Deadline
from pychain.system.layout import FAUCET_FILE
from pychain.wallet.keys import dev_key
from pychain.wallet.keystore.faucet import encode_faucet_key
from tests.cli.members import Member
from tests.cli.payer import MINER, PASSWORD, PAYEE, fund, mine
from tests.cli.run import Shell
from tests.cli.test_json_fields import list_commands
from tests.daemon.process import Daemon
from tests.extras.apps.chain import FILES

IMPORT = "app import land visit rows.csv --fee 0.001"
COMMANDS = {
    "send": (f"wallet send {PAYEE} 1", 1),
    "send all": (f"wallet send {PAYEE} all", 1),
    "send multisig": (f"wallet send {PAYEE} 1 --account either", 1),
    "bump": ("wallet bump {txid}", 1),
    "broadcast": ("wallet broadcast signed.json", 1),
    "stamp": ("stamp rows.csv --no-wait", 1),
    "call": ("app call land visit name=ann --fee 0.001", 1),
    "import": (IMPORT, 3),
    "import again": (f"{IMPORT} --again", 3),
    "dev faucet": (f"faucet {PAYEE} 1", 1),
    "private faucet": (f"faucet {PAYEE} 1", 1),
}
"""Each way to pay, with the number of transfers that it must make."""
NO_PAYMENT = {"wallet shared create"}
"""`--publish` sends no coins. Its message says that a repetition can cost the fee again."""
PAYING_MODULES = {
    *("sending.py", "faucet.py", "stamp.py", "app/call.py", "app/importing.py"),
    *("wallet/paying.py", "wallet/bumping.py", "wallet/transfers.py", "wallet/shared.py"),
}


def test_every_paying_command_is_known():
    def is_paying(name):
        command = cli
        for word in name.split():
            command = command.get_command(click.Context(command), word)
        return isinstance(command, PayingCommand) or any("--idempotency-key" in each.opts for each in command.params)

    lines = [line for line, _ in COMMANDS.values()]
    unknown = {name for name in filter(is_paying, list_commands(cli)) if not any(map(re.compile(name).match, lines))}
    assert unknown == {*NO_PAYMENT, "wallet sign"}
    root = Path(pychain.cli.__file__).parent
    submission = r'\b(Outgoing|new_payer|Payer|pay|pay_many|send_payment)\(|"(send\w+transactions?|dev_fund)", '
    modules = {str(each.relative_to(root)) for each in root.rglob("*.py") if re.search(submission, each.read_text())}
    assert modules == PAYING_MODULES


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with Daemon(tmp_path_factory.mktemp("late") / "node", network="dev", apps=[str(FILES / "land.py")]) as daemon:
        yield daemon.wait_ready()


class Link:
    """Holds the command's first submission back, and delivers it just before or after a later request."""

    def __init__(self, patch, node, error):
        self._node = node
        self._error = error
        self._held = None
        self.is_down = True
        self.moments = 0
        """The beginnings and ends of requests since the link is back."""
        self.arrival = None
        for name in ("call", "batch"):
            patch.setattr(LooplessClient, name, self._intercept(getattr(LooplessClient, name)))
        # Whatever its timeout is, a command gives up at once while the link is down.
        pause = Deadline.pause
        patch.setattr(Deadline, "pause", lambda deadline: self._give_up() if self.is_down else pause(deadline))

    async def _give_up(self):
        return False

    def deliver(self):
        if self._held:
            held, self._held = self._held, None
            with BlockingClient.connect(datadir=self._node.datadir) as client, suppress(RefusedError):
                client.call(*held)

    def _pass_moment(self):
        if not self.is_down and self._held:
            self.moments += 1
            if self.moments == self.arrival:
                self.deliver()

    def _intercept(self, request):
        async def call(client, method, *arguments, **options):
            if self.is_down and str(method).startswith("send"):
                self._held = self._held or (method, *arguments)
                raise self._error
            self._pass_moment()
            result = await request(client, method, *arguments, **options)
            self._pass_moment()
            return result

        return call


def follow_advice(said, words):
    """Returns the command that the messages advise. There must be exactly one advice."""
    (advice,) = re.findall(
        r"--idempotency-key \S+|repeat the command, which cannot pay twice|run the import again", said
    )
    assert "chain tx" not in said
    return [*words, *advice.split()] if advice.startswith("--") else words


def prepare(name, alice, node, attempt):
    txid = ""
    fund(node, alice.address, 2)
    Path("rows.csv").write_text("name\n" + "".join(f"{name} {attempt} {row}\n" for row in range(3)))
    if name == "send multisig":
        fund(node, alice.json("shared", "create", "either", "--of", 1, "main", MINER)["address"], 2)
    elif name == "bump":
        txid = alice.json("send", PAYEE, 1)["txid"]
    elif name == "broadcast":
        Path("signed.json").unlink(missing_ok=True)
        alice.json("send", PAYEE, 1, "--offline", "--output", "signed.json")
    elif name == "private faucet":
        (alice.datadir / FAUCET_FILE).write_bytes(encode_faucet_key(dev_key(3)))
    return COMMANDS[name][0].format(txid=txid).split()


@pytest.mark.parametrize("error", [KeyboardInterrupt, UnreachableError])
@pytest.mark.parametrize(
    "name", [name if name in ("send", "import") else pytest.param(name, marks=pytest.mark.wide) for name in COMMANDS]
)
def test_following_the_advice_pays_once(name, error, node, capsys, monkeypatch, tmp_path, run_seed):
    monkeypatch.setenv("PYCHAIN_PASSWORD", PASSWORD)
    alice = Member(capsys, tmp_path / "alice", node)
    monkeypatch.chdir(alice.folder)
    shell = Shell(capsys, *alice.options, "--yes")

    def interrupt_and_repeat(arrival):
        """Returns the number of moments of the repetition before the late request has arrived."""
        words = prepare(name, alice, node, arrival)
        height = node.height
        with pytest.MonkeyPatch.context() as patch:
            link = Link(patch, node, error)
            words = follow_advice(shell(*words).err, words)
            link.is_down, link.arrival = False, arrival
            repeated = shell(*words)
            link.deliver()
            if "run the import again" in repeated.err:
                repeated = shell(*words)
        mine(node)
        blocks = [node.rpc("getblock", node.rpc("getblockhash", each + 1)) for each in range(height, node.height)]
        assert sum(len(block["tx"]) - 1 for block in blocks) == COMMANDS[name][1], (arrival, repeated)
        return link.moments

    moments = interrupt_and_repeat(None)  # the request arrives after the repetition has ended
    # Most harm is done just before the repetition signs, which is near its end.
    drawn = random.Random(f"{run_seed} {name}").sample(range(1, moments + 1), min(3, moments))
    for arrival in {*drawn, *range(max(1, moments - 7), moments)}:
        interrupt_and_repeat(arrival)


CLIENT_CALLS = {
    "pay": (None, lambda client, **key: client.pay(dev_key(5), PAYEE, 5_000, **key)),
    "a list of one": ("wages", lambda client, **key: client.pay_many(dev_key(5), [(PAYEE, 6_000)], **key)),
    "a call": (None, lambda client, **key: client.app("land").send(dev_key(5), "visit", name="late", **key)),
}


@pytest.mark.parametrize("name", CLIENT_CALLS)
def test_key_in_the_clients_message_pays_once(name, node, monkeypatch):
    first_key, send = CLIENT_CALLS[name]
    before = node.rpc("getrawmempool")
    link = Link(monkeypatch, node, UnreachableError("timed out"))
    with BlockingClient.connect(datadir=node.datadir) as client:
        with pytest.raises(UnreachableError) as raised:
            send(client, idempotency_key=first_key)
        link.is_down = False
        link.deliver()
        (key,) = re.findall(r"idempotency_key='(.*)'", str(raised.value))
        send(client, idempotency_key=key)

    assert (key, len(node.rpc("getrawmempool"))) == (raised.value.idempotency_key, len(before) + 1)
    mine(node)
