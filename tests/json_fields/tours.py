"""The command lines whose `--json` output is recorded. Each form of a command's output needs a line."""

import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

from pychain.chain.address import encode_address
from pychain.wallet.keys import dev_key
from tests.cli.payer import MINER, PAYEE
from tests.daemon.process import Daemon
from tests.json_fields import Recorder
from tests.support.waiting import wait_until

NOT_RECORDED = {
    "completion": "prints a shell script",
    "console": "prints the values of the user's expressions",
    "devnet view": "serves a page, and prints only its URL on standard error",
    "node": "prints only its log",
}
"""The commands that no tour runs, with the reasons."""
SCHEDULE = """
nodes = 2
blocks = "200ms"
transfers = 10
at = [{ time = "100ms", partition = [[0], [1]] }, { time = "1s", heal = true }, { time = "2s", stop = true }]
"""
FAILING_SCHEDULE = """
nodes = 2
at = [{ time = "1s", partition = [[0], [1]] }, { time = "20s", stop = true }]
expect = { converged_within = "1ms" }
"""


def _start_node(pychain: Recorder, **settings: object) -> Daemon:
    """Start a node of the network `dev`, and select it for the following command lines."""
    pychain.options = "--network dev --datadir node"
    return Daemon(Path("node").absolute(), network="dev", **settings)


def _read_until(line: str, end: str) -> str:
    """Run a command that never exits. Returns its output, up to the first line that contains `end`."""
    command = [sys.executable, "-m", "pychain", *line.split(), "--json"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        try:
            lines = []
            for each in process.stdout:
                lines.append(each)
                if end in each:
                    break
        finally:
            process.terminate()
        return "".join(lines) + process.stdout.read()


def without_node(pychain: Recorder) -> None:
    pychain.options = "--network dev --datadir cold"
    pychain("version")
    pychain("status", codes=[3])
    pychain("rpc-auth alice")
    pychain("rpc-auth alice --read-only")
    Path("password.txt").write_text("battery staple")
    pychain("rpc-auth alice --password-file password.txt")
    pychain("app new registry")
    pychain("sim list")
    Path("phrase.txt").write_text(pychain("wallet create")["mnemonic"])
    pychain("wallet address")
    pychain("wallet address --new savings")
    pychain("wallet import funded --dev-key 5")
    pychain("wallet watch shop {}", PAYEE)
    pychain("wallet list")
    pychain("wallet contacts add bob {}", MINER)
    pychain("wallet contacts list")
    pychain("wallet contacts remove bob")
    pychain("wallet export")
    pychain("wallet export --account funded")
    pychain("wallet export --output export.txt")
    pychain("wallet backup copy.json")
    pychain("wallet restore copy.json copied")
    pychain("wallet restore again --mnemonic-file phrase.txt")
    pychain("wallet restore several --mnemonic-file phrase.txt --accounts 2")
    pychain("wallet send {} 1 --offline --sequence 0 --fee 0.001 --output signed.json --yes", PAYEE)
    pychain("wallet password --new-password-file password.txt")
    pychain("wallet lock")


def payments(pychain: Recorder) -> None:
    with _start_node(pychain).wait_ready():
        pychain("wallet create")
        pychain("faucet main 100")
        pychain("mine")
        sent = pychain("wallet send {} 1 --memo coffee --yes", PAYEE)
        pychain("mempool")
        pychain("chain tx {}", sent["txid"])
        bumped = pychain("wallet bump {} --yes", sent["txid"])
        pychain("mine 1 --to {}", MINER)
        pychain("wallet history")
        pychain("wallet balance")
        pychain("chain tx {} # mined", bumped["txid"])
        pychain("chain info")
        pychain("chain tips")
        pychain("chain block 1")
        pychain("chain block 1 --transactions")
        pychain("chain verify")
        pychain("status")
        pychain("explorer --no-open")
        pychain("rpc getblockcount")
        pychain("rpc getbestblockhash")
        pychain("logs")
        pychain("stop")


def shared_accounts(pychain: Recorder) -> None:
    with _start_node(pychain).wait_ready():
        pychain("wallet create")
        bob = pychain("wallet create bob")["address"]
        pychain("wallet shared create treasury --of 2 default/main {} --output treasury.json --yes", bob)
        pychain("wallet shared add treasury.json --wallet bob --yes")
        pychain("wallet shared add treasury.json --yes")
        pychain("wallet shared show treasury")
        pychain("faucet treasury 5")
        pychain("mine")
        pychain("wallet send {} 1 --account treasury --output draft.json --yes", PAYEE)
        pychain("wallet sign draft.json --wallet bob --yes")
        pychain("wallet broadcast draft.json --yes")
        pychain("wallet balance")
        pychain("wallet unlock --timeout 60")
        try:
            pychain("wallet list")
        finally:
            pychain("wallet lock")


def stamps_and_files(pychain: Recorder) -> None:
    Path("contract.txt").write_text("signed")
    Path("annex.txt").write_text("also signed")
    with _start_node(pychain).wait_ready() as node:
        pychain("wallet create")
        pychain("wallet import funded --dev-key 5")
        stamp = pychain("stamp contract.txt --account funded --no-wait --yes")
        pychain("mine 2")
        pychain("stamp contract.txt --txid {}", stamp["txid"])
        node.rpc("dev_automine", 0.1)
        pychain("stamp contract.txt annex.txt --account funded --force --yes")
        pychain("verify contract.txt")
        pychain("verify contract.txt --offline")
        pychain("doctor", codes=[0, 1])
        pychain("backup node.tar")
        node.stop()
    pychain("chain export chain.dat")
    pychain("chain reindex")
    pychain.options = "--network dev"
    pychain("chain import chain.dat --datadir imported")
    pychain("restore node.tar --datadir restored")


def peers_and_miner(pychain: Recorder) -> None:
    with _start_node(pychain, stratum_port=0) as node, Daemon(Path("peer").absolute(), network="dev") as peer:
        node.wait_ready()
        pychain("peers add {}", peer.wait_ready().p2p)
        wait_until(lambda: [each for each in node.rpc("getpeerinfo") if each.get("pingtime") is not None])
        pychain("peers list")
        pychain("peers ban 192.0.2.1")
        pychain("peers ban")
        pychain("peers ban 192.0.2.1 --lift")
        pychain.add("miner", _read_until(f"miner --user {MINER} --threads 1 {pychain.options}", '"share"'))


def applications(pychain: Recorder) -> None:
    pychain("app new registry")
    source = Path("registry/registry.py")
    Path("unstable.py").write_text("import random\n" + source.read_text().replace("[item]", "[str(random.random())]"))
    pychain("app check unstable.py", codes=[1])
    Path("changed.py").write_text(source.read_text().replace("[item] = tx", "[item.upper()] = tx"))
    Path("items.csv").write_text("item\nlamp\nbicycle\n")
    with _start_node(pychain, apps=[str(source.absolute())]).wait_ready() as node:
        pychain("app call registry claim item=bicycle --dev-key 0")
        node.rpc("dev_automine", 0.1)
        pychain("app call registry claim item=chair --dev-key 0 --wait")
        pychain("app import registry claim items.csv --dev-key 1 --wait --yes", codes=[1])
        pychain("app list")
        pychain("app show registry")
        pychain("app view registry owner item=bicycle")
        pychain("app table registry owners")
        pychain("app table registry owners --csv owners.csv")
        pychain("app receipts registry")
        pychain("app diff changed.py", codes=[1])


def private_network(pychain: Recorder) -> None:
    address = [".address"]  # it is null on a machine without a network
    pychain("app new registry")
    pychain("network create lab --open --datadir lab", nullable=address)
    pychain("network close --datadir lab", nullable=address)
    pychain.options = "--datadir admin"
    spec = pychain("network create office", nullable=address)["spec"]
    with Daemon(Path("admin").absolute(), network=spec).wait_ready() as node:
        invitation = pychain("network invite anna --host {}", node.p2p)["invitations"][0]["invitation"]
        pychain("network invite ben carl --host {} --output-dir invitations", node.p2p)
        pychain("network link dora emil --url https://office.example")
        hrp = pychain("wallet create")["address"].rpartition("1")[0]
        pychain("network name shop {}", encode_address(hrp, dev_key(1).public_key), nullable=address)
        pychain("app publish registry/registry.py --no-check")
        source = Path("registry/registry.py")
        source.write_text(f"{source.read_text()}# changed\n")
        pychain("app publish registry/registry.py --no-check --height 1 --rewrite")
        pychain("network revoke ben emil", nullable=address)
        pychain("network show", nullable=address)
        pychain("network members")
        pychain("explorer")
        pychain("network publish {}", spec, nullable=address)
        pychain("network resolve", nullable=address)
        pychain("app export registry exported")
        pychain("app unpublish registry")
        pychain.options = ""
        pychain("network join {} --datadir anna", invitation, nullable=address)
        pychain("network restore admin/network.key --host {} --datadir again", node.p2p, nullable=address)


def simulation(pychain: Recorder) -> None:
    Path("quake.toml").write_text(SCHEDULE)
    Path("failing.toml").write_text(FAILING_SCHEDULE)
    pychain("sim run race --nodes 2 --set blocks=5 --trace race.trace")
    pychain("sim replay race.trace")
    pychain("sim record race race.jsonl --nodes 2 --set blocks=5")
    pychain("sim sweep race --nodes 2 --seeds 1..2 --set blocks=5 --set delay=50,200 --jobs 1")
    pychain("sim sweep race --nodes 2 --seeds 1..2 --set blocks=5 --set delay=50 --against delay=200 --jobs 1")
    pychain("sim swarm --runs 1 --seed 1")
    pychain("sim run quake.toml")
    pychain("sim shrink failing.toml")
    pychain.add("sim serve", _read_until("sim serve --nodes 1 --port 0 --paused", "}"))
    pychain("bench mining signatures --seconds 0.01", nullable=[".load", ".sources", ".caveat"])
    Path("miner.py").write_text("from pychain.native import search")
    twice = "--miner miner.py:search --miner miner.py:search"
    pychain(f"bench --seconds 0.001 {twice}", nullable=[".load", ".sources", ".caveat"])


def devnet(pychain: Recorder) -> None:
    pychain.options = "--network dev --dir lab"
    try:
        pychain("devnet up -n 2 --detach --mine --mine-interval 0.2")
        pychain("devnet partition 0 1")
        pychain("devnet heal")
        pychain("devnet lag 5 --jitter 1")
        pychain("devnet lag 5 --between 0 1 --one-way --loss 0.01 --bandwidth 10000000")
        pychain("devnet lag 0")
        pychain("devnet load --rate 5 --seconds 1", nullable=[".confirmed_in_ms", ".limited_by", ".limit"])
        pychain("devnet chaos --every 200ms --for 300ms --depth 1", nullable=[".tip"])
        pychain("devnet status")
        pychain("devnet pause 1")
        pychain("devnet pause 1 --resume")
        pychain("devnet kill 1")
        pychain("devnet restart 1")
        pychain("devnet logs")
    finally:
        pychain("devnet down")
    pychain("devnet export lab.tar.gz")
    pychain.options = "--network dev"
    pychain("devnet import lab.tar.gz --dir moved")


def real_schedules(pychain: Recorder) -> None:
    Path("quake.toml").write_text(SCHEDULE)
    pychain("devnet up -n 2 --network dev --for 2 --no-demo")
    pychain("devnet run quake.toml", nullable=[".propagation_ms", ".confirmation_ms"])
    pychain("sim compare quake.toml --seeds 1", codes=[0, 1])  # one short run may differ by chance


TOURS: dict[str, Callable[[Recorder], None]] = {
    tour.__name__: tour
    for tour in (
        without_node,
        payments,
        shared_accounts,
        stamps_and_files,
        peers_and_miner,
        applications,
        private_network,
        simulation,
        devnet,
        real_schedules,
    )
}
