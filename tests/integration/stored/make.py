"""Makes a directory of `tests/integration/stored` with an installed release: data of every kind, and what that
release answers.

    python -m tests.integration.stored.make ENVIRONMENT/bin/pychain tests/integration/stored/VERSION

`files.tar.gz` has all files that the release wrote, compressed because the databases are sparse. `answers.json` has the
release's answers about them. Commands that a release does not have are skipped.
"""

import json
import os
import re
import subprocess
import sys
import tarfile
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from http.client import HTTPException
from pathlib import Path
from shutil import copy, copytree, ignore_patterns, rmtree
from typing import Any

import mnemonic
import pytest
from packaging.version import Version

from pychain.base.units import COIN
from pychain.chain.address import encode_address
from pychain.chain.spec import packaged_spec
from pychain.client import BlockingClient, RefusedError
from pychain.wallet.keys import dev_key
from pychain.wallet.payment import Payment, sign_transfer
from tests.daemon.process import TIMEOUT_S, DaemonApi, DaemonProcess
from tests.support.environment import isolated_environment
from tests.support.ports import reserve_port

PASSWORD = "correct horse"
START = 1_735_689_600
"""The time of genesis, before any clock on which the tests run."""
SPEC = f"""\
name = "office"
hrp = "opyc"
spacing_s = 10
half_life_s = 3600
max_future_s = 600
pow_limit = "7fffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff"
initial_subsidy = 5_000_000_000
halving_interval = 20
maturity = 3
max_block_bytes = 1000000

[retarget]
rule = "asert"

[fork_choice]
rule = "most-work"

[genesis]
time = {START}
bits = 0x207fffff
message = "the office's chain"

[node]
p2p_port = 0
api_port = 0
dev = true
"""
SETTINGS = """\
listen = ["127.0.0.1"]
min_relay_fee = 1000
log_level = "debug"
"""
UPGRADES = """
[upgrades]
shared_accounts = 1
max_block_bytes = { height = 5000, value = 2000000 }
"""
"""For the chain with a multisig account."""
STAMPED_FILES = 250
"""Files that are stamped at once: enough for version 0.3 to write one shared file of headers."""
SAVE_A_CHAIN = """
from pychain.testing import network

with network(1, world="virtual") as net:
    net[0].wallet(0).send(net[0].wallet(1), 700)
    net[0].mine(3)
    net.save("kit.chain")
    print(net[0].tip.hash)
"""
SCHEDULE = """
nodes = 3

[[at]]
time = "2s"
partition = [[0], [1, 2]]

[[at]]
time = "20s"
stop = true

[expect]
converged_within = "5s"
"""
"""This schedule fails because its partition never ends, so `sim shrink` writes a smaller schedule."""


class Release:
    """An installed release in a directory of its own, where it keeps everything."""

    def __init__(self, program: Path, home: Path, *, has_password: bool = True) -> None:
        self.home = home
        self._program = program
        kept = {name: value for name, value in os.environ.items() if not name.startswith("XDG_")}
        self._environment = {**kept, "HOME": str(home)}
        if has_password:
            self._environment["PYCHAIN_PASSWORD"] = PASSWORD

    def try_run(self, *arguments: str) -> str | None:
        """Returns what a command prints, or None if it fails."""
        command = [self._program, *arguments]
        result = subprocess.run(
            command,
            cwd=self.home,
            env=self._environment,
            capture_output=True,
            text=True,
            timeout=TIMEOUT_S,
            check=False,
        )
        if result.returncode:
            print(f"left out: {' '.join(arguments)}: {result.stderr.strip()}", file=sys.stderr)
        return None if result.returncode else result.stdout

    def run_json(self, *arguments: str) -> Any:
        """Runs a command that must succeed, and returns its JSON output."""
        output = self.try_run(*arguments, "--json")
        assert output is not None
        return json.loads(output or "null")

    def python(self, program: str) -> str:
        """Runs a Python program in the release's environment, and returns its output."""
        command = [self._program.with_name("python"), "-c", program]
        return subprocess.check_output(command, cwd=self.home, env=self._environment, text=True, timeout=TIMEOUT_S)

    @contextmanager
    def node(self, name: str, *arguments: str) -> Iterator[Node]:
        """Run a node on the directory `name`, and stop it at the end."""
        command = [self._program, "node", "--datadir", name, "--config", "node/pychain.toml", *arguments]
        with Node(self.home / name, command, cwd=self.home, env=self._environment) as node:
            yield node.wait_ready()
            node.stop()


class Node(DaemonProcess):
    """A node of the release."""

    def mine(self, blocks: int, address: str) -> None:
        """Mine blocks whose timestamps are one spacing apart, using the mock clock of a development network."""
        for _ in range(blocks):
            self.rpc("setmocktime", START + 10 * (self.height + 1))
            self.rpc("generatetoaddress", 1, address)


def settings_with_spec(release: Release) -> str:
    """Returns settings that name the release's own `office.toml`."""
    return f'network = "{release.home / "office.toml"}"\n{SETTINGS}'


def write_files(release: Release) -> None:
    """Write the files that need no node: wallets, contacts, transfers and a simulation's record."""
    datadir = ("--datadir", "node")
    release.run_json("wallet", "create", "--kdf", "interactive", *datadir)
    release.run_json(
        "wallet", "create", "savings", "--account", "nest egg", "--words", "12", "--kdf", "interactive", *datadir
    )
    release.run_json("wallet", "address", "--new", "rent", *datadir)
    release.run_json("wallet", "import", "funded", "--dev-key", "3", *datadir)
    rent, savings = (release.run_json("wallet", "address", *arguments, *datadir)["address"] for arguments in ACCOUNTS)
    release.run_json("wallet", "watch", "elsewhere", savings, "--wallet", "watched", *datadir)
    release.try_run("wallet", "contacts", "add", "landlord", rent, *datadir)
    offline = ("--offline", "--sequence", "7", "--fee", "0.001", "--memo", "by post", *datadir)
    watched = ("--wallet", "watched", "--account", "elsewhere")
    release.try_run("wallet", "send", rent, "1.5", *offline, "--output", "signed.json")
    release.try_run("wallet", "send", rent, "2", *offline, *watched, "--output", "unsigned.json")
    release.try_run("sim", "run", "partition", "--seed", "3", "--set", "blocks=5", "--trace", "run.trace")


def write_chain(release: Release, node: Node) -> None:
    """Mine fifty blocks with a reorganisation, payments and stamps. Then add pending payments and bans."""
    datadir = ("--datadir", "node")
    own, rent, savings = (
        release.run_json("wallet", "address", *arguments, *datadir)["address"] for arguments in ((), *ACCOUNTS)
    )

    def pay(to: str, coins: str, *arguments: str) -> str:
        txid: str = release.run_json("wallet", "send", to, coins, "--fee", "0.0001", *arguments, *datadir)["txid"]
        return txid

    node.mine(20, own)
    pay(rent, "12.5", "--memo", "Miete f\u00fcr M\u00e4rz")
    pay(savings, "3")
    node.mine(4, savings)
    pay(own, "1.25", "--account", "rent")
    fork = node.rpc("generatetoaddress", 1, rent)[0]
    node.mine(2, rent)
    node.rpc("invalidateblock", fork)
    node.mine(5, savings)
    node.rpc("reconsiderblock", fork)
    for number in range(4):
        (release.home / f"page{number}.txt").write_text(f"page {number}\n")
    pages = ("page1.txt", "page2.txt", "page3.txt")
    stamps = {
        files: release.run_json("stamp", *files, "--no-wait", *datadir)["txid"] for files in (("page0.txt",), pages)
    }
    node.mine(50 - node.rpc("getblockcount"), own)
    for files, txid in stamps.items():
        release.run_json("stamp", *files, "--txid", txid, *datadir)
    pay(savings, "5")
    pay(rent, "1")
    pay(own, "0.5", "--wallet", "savings", "--account", "nest egg")
    for subnet in ("203.0.113.0/24", "2001:db8::1"):
        node.rpc("setban", subnet, "add", 4_102_444_800, True)


def calls_to_record(node: Node, every: int = 1) -> Iterator[tuple[Any, ...]]:
    """Yields the calls whose answers are recorded. They cover the chain, its stale blocks, the accounts, the mempool
    and the bans.

    every: of the blocks without transfers, only one in so many is included.
    """
    yield from (("getblockchaininfo",), ("getchaintips",), ("getchainspec",), ("listbanned",), ("getrawmempool",))
    hashes = [node.rpc("getblockhash", height) for height in range(node.rpc("getblockcount") + 1)]
    stale = [tip["hash"] for tip in node.rpc("getchaintips") if tip["status"] not in ("active", "headers-only")]
    addresses: dict[str, None] = {}
    for block_hash in (*hashes, *stale):
        block = node.rpc("getblock", block_hash, 2)
        addresses.update(dict.fromkeys(output for each in block["tx"] for output in (each.get("recipient"),) if output))
        if len(block["tx"]) > 1 or block["height"] % every == 0:
            yield ("getblock", block_hash, 2)
    for address in addresses:
        yield ("getaccount", address)
        yield ("getaccounthistory", address, 100)
    for txid in node.rpc("getrawmempool"):
        yield ("getrawtransaction", txid, True)


DEV_ADDRESS = "dpyc14lnfnq3sfzn9h8kxulzsy37mcfjnmu2y0s5z7g4nhqz2j499mcjs84tjsq"
"""The address of the first funded key."""
LANDLORD = encode_address(packaged_spec("dev").hrp, dev_key(5).public_key)
ACCOUNTS = (("--account", "rent"), ("--wallet", "savings", "--account", "nest egg"))
COMMANDS = (
    "wallet list",
    "wallet export",
    "wallet export --wallet savings",
    "wallet export --account funded",
    "wallet contacts list",
    "wallet sign unsigned.json --wallet savings --yes --output -",
    *(f"verify page{number}.txt --offline" for number in range(4)),
)
"""The commands that need no node."""


def kill_while_mining(release: Release) -> dict[str, Any]:
    """Copies the node, and kills the copy while it mines. Returns the last block that it had reported."""
    copytree(release.home / "node", release.home / "killed")
    with release.node("killed") as node:
        address = release.run_json("wallet", "address", "--datadir", "killed")["address"]
        node.mine(5, address)
        last_block = {"height": node.rpc("getblockcount"), "hash": node.rpc("getbestblockhash")}
        with suppress(OSError, HTTPException), ThreadPoolExecutor() as pool:
            pool.submit(node.rpc, "generatetoaddress", 100_000, address)
            time.sleep(0.05)
            node.kill()
    return last_block


def make_devnet(release: Release) -> str:
    """Write a stopped devnet of two nodes, and return their tip."""
    options = ("--dir", "devnet", "--network", "dev")
    release.run_json("devnet", "up", "-n", "2", "--no-mine", "--transfers", "0", "--detach", *options)
    one, other = (DaemonApi(release.home / "devnet" / name) for name in ("node0", "node1"))
    one.rpc("generatetoaddress", 3, DEV_ADDRESS)
    tip: str = other.rpc("waitforblockheight", 3)["hash"]
    release.run_json("devnet", "down", *options)
    return tip


def write_multisig(release: Release) -> dict[str, Any]:
    """A second chain, in a directory of its own, with the formats that came with 0.3. Returns the release's answers.

    An account of 2 of 2 has one payment in a block, one pending, and one in a file that lacks Bob's signature.
    """
    datadir, bob = ("--datadir", "node"), ("--datadir", "node", "--wallet", "bob")
    (release.home / "node").mkdir(mode=0o700, parents=True)
    (release.home / "office.toml").write_text(SPEC + UPGRADES)
    (release.home / "node" / "pychain.toml").write_text(settings_with_spec(release))
    for name in ("default", "bob"):
        release.run_json("wallet", "create", name, "--kdf", "interactive", *datadir)
    own, other = (release.run_json("wallet", "address", *options)["address"] for options in (datadir, bob))
    release.run_json("wallet", "shared", "create", "treasury", own, other, *datadir)
    (release.home / "unanswered.json").write_bytes((release.home / "treasury.json").read_bytes())
    for options in (bob, datadir):
        release.run_json("wallet", "shared", "add", "treasury.json", "--yes", *options)
    release.run_json("wallet", "backup", "backup.json", *datadir)

    def pay(file: str, *, sends: bool = True) -> None:
        release.run_json(
            "wallet", "send", other, "2", "--fee", "0.001", "--account", "treasury", "--output", file, *datadir
        )
        if sends:
            release.run_json("wallet", "sign", file, "--yes", *bob)
            release.run_json("wallet", "broadcast", file, *datadir)

    with release.node("node") as node:
        node.mine(5, own)
        release.run_json("wallet", "send", "treasury", "20", "--fee", "0.001", *datadir)
        node.mine(1, own)
        pay("mined.json")
        write_stamps(release, node, own)
        pay("pending.json")
        pay("half-signed.json", sends=False)
        release.run_json("wallet", "send", other, "1", "--fee", "0.001", *datadir)
        return {
            "time": START + 600,
            "asked": [[call, node.rpc(*call)] for call in calls_to_record(node, every=10)],
            "commands": {arguments: release.run_json(*arguments.split(), *datadir) for arguments in MULTISIG_COMMANDS},
            "node_id": (node.ready or {})["node_id"],
        }


MULTISIG_COMMANDS = (
    "wallet list",
    "wallet shared show treasury",
    "wallet shared show treasury --wallet bob",
    "verify page0.txt --offline",
    "verify page1.txt --offline",
)


def write_stamps(release: Release, node: Node, miner: str) -> None:
    """Write timestamp proofs whose headers are in one shared file. Only two of the proofs are kept."""
    pages = [f"page{number}.txt" for number in range(STAMPED_FILES)]
    for page in pages:
        (release.home / page).write_text(f"{page}\n")
    txid = release.run_json("stamp", *pages, "--no-wait", "--datadir", "node")["txid"]
    node.mine(60 - node.rpc("getblockcount"), miner)
    arguments = ("stamp", *pages, "--txid", txid, "--datadir", "node")
    if release.try_run(*arguments, "--shared-headers") is None:  # 0.3 has no such flag, and decides by the size
        release.run_json(*arguments)
    for page in pages[2:]:
        (release.home / page).unlink()
        (release.home / f"{page}.proof").unlink()


def write_tool_files(release: Release) -> str:
    """Write a devnet's archive, a fault schedule, and a chain saved by the test kit. Returns the tip of that chain."""
    release.run_json("devnet", "export", "devnet.tar.gz", "--dir", "devnet")
    (release.home / "quake.toml").write_text(SCHEDULE)
    release.run_json("sim", "shrink", "quake.toml", "--seed", "1")
    (release.home / "test_quake.py").unlink()
    return release.python(SAVE_A_CHAIN).strip()


BALLOT = Path(__file__).parents[3] / "examples" / "ballot" / "ballot.py"
CLOSED_NETWORK_CALLS = (("getapprows", "ballot", "polls"), ("getapprows", "ballot", "counts"))


def write_closed_network(release: Release) -> dict[str, Any]:
    """Write the formats that came with 0.4, and return the release's answers.

    The administrator (`node`) has invited `anna` and `eve`, and revoked `eve`. Anna's node has met the administrator's.
    Both run the ballot. The administrator's node was killed with a payment that only its log of own transfers has.
    """
    datadir, anna = ("--datadir", "node"), ("--datadir", "anna")
    (release.home / "node").mkdir(mode=0o700, parents=True)
    (release.home / "office.toml").write_text(SPEC)
    (release.home / "ballot.py").write_bytes(BALLOT.read_bytes())
    (release.home / "passphrase.txt").write_text("twenty-fifth word\n")
    (release.home / "node" / "pychain.toml").write_text(SETTINGS)
    release.run_json("network", "close", "--network", "office.toml", *datadir)
    release.run_json("network", "create", "lab", "--datadir", "lab")  # only `create` makes a faucet
    release.run_json("wallet", "create", "--kdf", "interactive", "--passphrase-file", "passphrase.txt", *datadir)
    release.run_json("wallet", "export", "--output", "phrase.json", *datadir)
    own = release.run_json("wallet", "address", *datadir)["address"]
    spare = release.run_json("wallet", "address", "--new", "spare", *datadir)["address"]
    with release.node("node", "--app", "ballot.py") as node:
        node.mine(5, own)
        for name in ("anna", "eve"):
            invitation = release.try_run("network", "invite", name, "--host", node.p2p, *datadir)
            (release.home / f"{name}.txt").write_text(invitation or "")
        release.run_json("network", "join", "--invitation-file", "anna.txt", *anna)
        release.run_json("network", "revoke", "eve", *datadir)
        release.run_json("wallet", "send", spare, "3", "--fee", "0.001", *datadir)
        calls = (("open", 'options=["soup","rice"]'), ("admit", f"voter={own}"), ("vote", "option=soup"))
        txids = []
        for action, argument in calls:
            txids.append(release.run_json("app", "call", "ballot", action, "poll=lunch", argument, *datadir)["txid"])
            node.mine(1, own)
        with release.node("anna", "--app", "ballot.py") as member:
            member.rpc("waitforblockheight", node.rpc("getblockcount"))
        recorded_calls = (*CLOSED_NETWORK_CALLS, *(("getappreceipt", "ballot", txid) for txid in txids))
        answers = {
            "address": own,
            "asked": [[call, node.rpc(*call)] for call in recorded_calls],
            "digest": node.rpc("getapp", "ballot")["digest"],
            "show": release.run_json("network", "show", *datadir),
        }
    with release.node("node", "--app", "ballot.py") as node:
        answers["sweep"] = release.run_json(
            "wallet", "send", own, "all", "--account", "spare", "--fee", "0.001", *datadir
        )
        node.kill()
    return answers


SHOP = """\
from pychain.apps import Address, Application, Table, Transaction, action


class Shop(Application):
    name = "shop"
    prices: Table[str, int]
    buyers: Table[str, Address]

    @action
    def price(self, tx: Transaction, key: str, value: int) -> None:
        self.prices[key] = value + {markup}

    @action
    def sell(self, tx: Transaction, key: str, value: Address) -> None:
        self.buyers[key] = value
"""
"""Its parameters have the names of an export's columns, so each table's export can be imported again."""
PRICES = 'key,value\ntea,100\n"Käse, alt",250\n=1+1,-3\n'
FETCH_FILES = """
const { readFileSync } = await import("node:fs");
globalThis.fetch = async (url) => new Response(readFileSync(url));
"""
STORE_A_LINK = """
globalThis.localStorage = { setItem: (name, text) => console.log(JSON.stringify({ [name]: text })) };
const keys = await import("./keys.js");
keys.storePhrase(await keys.phraseFromText(process.argv[1]));
"""


def write_published_network(release: Release) -> dict[str, Any]:
    """Write the formats that came with 0.5, and return the release's answers.

    The administrator (`node`) has named accounts, a certificate, and two published versions of the shop. One keyed
    payment is in its table of keys, and one only in its log. Anna's node ran the exported versions, and then one
    file. The directory `conflict` is a copy of hers that has also met an outdated administrator.
    """
    datadir, anna = ("--datadir", "node"), ("--datadir", "anna")
    (release.home / "node").mkdir(mode=0o700, parents=True)
    (release.home / "office.toml").write_text(SPEC)
    (release.home / "prices.csv").write_text(PRICES, "utf-8")
    (release.home / "node" / "pychain.toml").write_text(SETTINGS)
    release.run_json("network", "close", "--network", "office.toml", *datadir)
    release.run_json("wallet", "create", "--kdf", "interactive", *datadir)
    own = release.run_json("wallet", "address", *datadir)["address"]

    def publish(markup: int, *options: str) -> None:
        (release.home / "shop.py").write_text(SHOP.format(markup=markup))
        release.run_json("app", "publish", "shop.py", "--no-check", *options)

    def pay(key: str) -> str:
        txid: str = release.run_json("wallet", "send", "ben", "2", "--idempotency-key", key, *datadir)["txid"]
        return txid

    with release.node("node", "--published-apps") as node:
        node.mine(5, own)
        invitation = release.try_run("network", "invite", "anna", "--host", node.p2p, *datadir)
        (release.home / "anna.txt").write_text(invitation or "")
        release.run_json("network", "join", "--invitation-file", "anna.txt", *anna)
        links = release.run_json("network", "link", "ben", "carla", "dan", "--url", "https://shop.example", *datadir)
        release.run_json("network", "revoke", "dan", *datadir)
        publish(0, *datadir)
        copytree(release.home / "node", release.home / "outdated", ignore=ignore_patterns("state", "blocks", "apps"))
        release.run_json("app", "import", "shop", "price", "prices.csv", *datadir)
        release.run_json("app", "call", "shop", "sell", "key=tea", "value=ben", *datadir)
        keyed = {"order-1": pay("order-1")}
        node.mine(1, own)
        publish(1, *datadir)
        node.mine(2, own)
        release.run_json("app", "call", "shop", "price", "key=rice", "value=40", *datadir)
        node.mine(1, own)
        for table in ("prices", "buyers"):
            release.run_json("app", "table", "shop", table, "--csv", f"{table}-export.csv", *datadir)
        release.run_json("app", "export", "shop", "versions", *datadir)
        for files in ("versions", "shop.py"):
            with release.node("anna", "--app", files) as member:
                member.wait_until(lambda: member.rpc("getapp", "shop")["height"] == node.height)
        calls = (("listnames",), *(("getapprows", "shop", table) for table in ("prices", "buyers")))
        answers = {
            "time": START + 100,
            "asked": [[call, node.rpc(*call)] for call in calls],
            "digest": node.rpc("getapp", "shop")["digest"],
            "members": release.run_json("network", "members", *datadir),
            "links": links["links"],
            "browser": store_link(release, links["links"][0]["link"]),
            "keyed": keyed,
        }
    copytree(release.home / "anna", release.home / "conflict")
    with release.node("outdated") as outdated, release.node("conflict") as member:
        publish(666, "--datadir", "outdated")
        outdated.rpc("addnode", member.p2p, "add")
        member.wait_until(lambda: "conflicting" in str(member.rpc("getblockchaininfo")["warnings"]))
    rmtree(release.home / "outdated")
    with release.node("node", "--published-apps", "--web", "--api-host", "0.0.0.0", "--no-api-open-reads") as node:
        node.rpc("setmocktime", answers["time"])
        keyed["order-2"] = pay("order-2")
        node.kill()
    return answers


CLASS_LIST = 'name,group\n"Müller, Jörg",a\nAda Okafor,b\n'


def write_backup(release: Release) -> dict[str, Any]:
    """Write the formats that came with 0.6, and return the release's answers.

    `office.tar` is a backup of a running administrator, who has made cards and a roster from a class list. One of the
    two accounts is revoked, and a keyed payment is pending.
    """
    datadir = ("--datadir", "node")
    (release.home / "node").mkdir(mode=0o700, parents=True)
    (release.home / "office.toml").write_text(SPEC)
    (release.home / "class.csv").write_text(CLASS_LIST, "utf-8")
    (release.home / "shop.py").write_text(SHOP.format(markup=0))
    (release.home / "node" / "pychain.toml").write_text(SETTINGS)
    release.run_json("network", "close", "--network", "office.toml", *datadir)
    release.run_json("wallet", "create", "--kdf", "interactive", *datadir)
    own = release.run_json("wallet", "address", *datadir)["address"]
    with release.node("node", "--published-apps") as node:
        node.mine(5, own)
        files = ("--from", "class.csv", "--sheet", "cards.html", "--roster", "roster.csv")
        release.run_json("network", "link", *files, "--url", "https://shop.example", *datadir)
        release.run_json("app", "publish", "shop.py", "--no-check", *datadir)
        release.run_json("app", "call", "shop", "sell", "key=tea", "value=ada-okafor", *datadir)
        node.mine(2, own)
        release.run_json("network", "revoke", "ada-okafor", *datadir)
        payment = release.run_json("wallet", "send", "muller-jorg", "2", "--idempotency-key", "order", *datadir)
        release.run_json("backup", "office.tar", *datadir)
        calls = (("listnames",), ("getapprows", "shop", "buyers"), ("getbestblockhash",), ("getrawmempool",))
        answers = {
            "time": START + 100,
            "asked": [[call, node.rpc(*call)] for call in calls],
            "digest": node.rpc("getapp", "shop")["digest"],
            "txid": payment["txid"],
        }
    rmtree(release.home / "node")
    return answers


def write_network_with_url(release: Release) -> dict[str, Any]:
    """Write the formats that came with 0.7, and return the release's answers.

    Anna joined through the administrator's URL, and Ben has an unused invitation with it. `restored` is the
    administrator's directory after the restore of an older backup, and its own backup has displaced a longer one.
    """
    datadir = ("--datadir", "node")
    (release.home / "node").mkdir(mode=0o700, parents=True)
    (release.home / "office.toml").write_text(SPEC)
    (release.home / "node" / "pychain.toml").write_text(SETTINGS)
    release.run_json("network", "close", "--network", "office.toml", *datadir)
    release.run_json("wallet", "create", "--kdf", "interactive", *datadir)
    own = release.run_json("wallet", "address", *datadir)["address"]
    port = reserve_port()
    url = f"http://127.0.0.1:{port}"
    with release.node("node", "--api-port", str(port), "--public-url", url, "--no-api-open-reads") as node:
        node.mine(5, own)
        for name in ("anna", "ben"):
            (release.home / f"{name}.txt").write_text(release.try_run("network", "invite", name, *datadir) or "")
        release.run_json("network", "join", "--invitation-file", "anna.txt", "--datadir", "anna")
        release.run_json("backup", "older.tar", *datadir)
        node.mine(15, own)
        with release.node("anna") as member:
            member.rpc("waitforblockheight", 20)
        release.run_json("backup", "nightly.tar", *datadir)
        answers = {"port": port, "tip": node.tip, "address": own}
    release.run_json("restore", "older.tar", "--datadir", "restored")
    release.run_json("backup", "nightly.tar", "--datadir", "restored")
    return answers


def store_link(release: Release, link: str) -> dict[str, str]:
    """Returns what the release's JavaScript client writes to a browser's storage for a link. This needs Node.js."""
    package = Path(release.python("import pychain; print(pychain.__path__[0])").strip())
    storage: dict[str, str] = run_client_script(package, STORE_A_LINK, link)
    return storage


def run_client_script(package: Path, script: str, *arguments: str) -> Any:
    """Runs a script in Node.js beside the JavaScript client of an installed pychain, and returns the JSON it prints."""
    with tempfile.TemporaryDirectory() as name:
        # The modules import each other by the paths at which a node serves them.
        copytree(package / "api/explorer/static/js", Path(name, "js"))
        client = copytree(package / "api/explorer/web", Path(name, "web"))
        copy(Path(mnemonic.__path__[0], "wordlist", "english.txt"), client / "words.txt")
        Path(name, "package.json").write_text('{"type": "module"}')
        command = ["node", "--input-type=module", "-e", FETCH_FILES + script, *arguments]
        return json.loads(subprocess.check_output(command, cwd=client))


NOTIFY_SETTINGS = """\
network = "dev"
listen = ["127.0.0.1"]
p2p_port = 0
api_port = 0
"""


@contextmanager
def run_unfinished_notifications(release: Release) -> Iterator[tuple[Node, list[str]]]:
    """Run a node whose `walletnotify` commands outlast it. Yields the node, and the txids of those commands."""
    (release.home / "node" / "pychain.toml").write_text(NOTIFY_SETTINGS)
    with tempfile.NamedTemporaryFile() as hold:
        command = f"while [ -e '{hold.name}' ]; do sleep 0.1; done"
        with release.node("node", "--watch", DEV_ADDRESS, "--walletnotify", command) as node:
            hashes = node.rpc("generatetoaddress", 3, DEV_ADDRESS)
            yield node, [node.rpc("getblock", block_hash)["tx"][0] for block_hash in hashes]


def write_notify_backlog(release: Release) -> list[str]:
    """Stop a node with unfinished commands, so that it writes the backlog that came with 0.12. Returns their txids."""
    (release.home / "node").mkdir(mode=0o700, parents=True)
    with run_unfinished_notifications(release) as (_, txids):
        return txids


def write_notify_crash(release: Release) -> dict[str, Any]:
    """Kill a node with unfinished commands, so that it leaves the `.notified` that came with 0.16.

    The node has also renamed a damaged backlog, and has a wallet without a password.
    """
    (release.home / "node").mkdir(mode=0o700, parents=True)
    (release.home / "node" / "walletnotify.json").write_text("{")
    options = ("--datadir", "node", "--network", "dev")
    release.run_json("wallet", "create", *options)
    phrase = release.run_json("wallet", "export", *options)["mnemonic"]
    with run_unfinished_notifications(release) as (node, txids):
        node.kill()
    return {"txids": txids, "phrase": phrase}


MAKE_AN_EXPIRED_CERTIFICATE = """
from datetime import UTC, datetime
from pathlib import Path

from pychain.daemon.web.tls import own_certificate

own_certificate(Path("node"), [], datetime(2020, 1, 1, tzinfo=UTC))
"""


def write_replaced_files(release: Release) -> dict[str, Any]:
    """Write the copies that a node keeps of a replaced spec, certificate, application and network key.

    Returns the shop's digest and prices from before its change.
    """
    datadir = ("--datadir", "node")
    (release.home / "node").mkdir(mode=0o700, parents=True)
    (release.home / "office.toml").write_text(SPEC)
    (release.home / "shop.py").write_text(SHOP.format(markup=0))
    (release.home / "node" / "pychain.toml").write_text(settings_with_spec(release))
    release.run_json("wallet", "create", "--kdf", "interactive", *datadir)
    own = release.run_json("wallet", "address", *datadir)["address"]
    with release.node("node", "--app", "shop.py") as node:
        node.mine(5, own)
        release.run_json("app", "call", "shop", "price", "key=rice", "value=40", *datadir)
        node.mine(1, own)
        answers = {"prices": node.rpc("getapprows", "shop", "prices"), "digest": node.rpc("getapp", "shop")["digest"]}

    # Only a node outside development networks keeps an application's old files.
    (release.home / "office.toml").write_text(SPEC.replace("dev = true", "dev = false"))
    (release.home / "shop.py").write_text(SHOP.format(markup=1))
    release.python(MAKE_AN_EXPIRED_CERTIFICATE)
    with release.node("node", "--app", "shop.py", "--api-tls-port", "0") as node:
        node.wait_until(lambda: node.rpc("getapp", "shop")["history_changed"])

    release.run_json("network", "close", "--network", "office.toml", "--datadir", "rekeyed")
    release.run_json("network", "close", "--new-key", "--datadir", "rekeyed")
    return answers


def pay_rent(release: Release, key: str, amount: str = "5") -> str:
    """Returns the txid of a payment from development key 0, which has the same memo each time."""
    options = ("--memo", "rent", "--idempotency-key", key, "--datadir", "node", "--network", "dev", "--yes")
    txid: str = release.run_json("wallet", "send", LANDLORD, amount, *options)["txid"]
    return txid


def write_keyed_payments(release: Release) -> dict[str, Any]:
    """Write a node with a keyed rent in a deep block, another node's payment before it, and a pending keyed order."""
    options = ("--datadir", "node", "--network", "dev")
    (release.home / "node").mkdir(mode=0o700, parents=True)
    release.run_json("wallet", "import", "main", "--dev-key", "0", *options)
    (release.home / "node" / "pychain.toml").write_text('network = "dev"\np2p_port = 0\napi_port = 0\n')
    with release.node("node") as node:
        foreign = sign_transfer(dev_key(0), packaged_spec("dev").genesis_hash, 0, Payment(dev_key(5).public_key, COIN))
        stranger = sign_transfer(dev_key(1), packaged_spec("dev").genesis_hash, 0, Payment(dev_key(5).public_key, COIN))
        node.rpc("generateblock", DEV_ADDRESS, [foreign.raw.hex(), stranger.raw.hex()])
        rent = pay_rent(release, "rent-january")
        node.rpc("generatetoaddress", 120, DEV_ADDRESS)
        return {"rent": rent, "pending": pay_rent(release, "deposit", "15")}


ADOPTION = r"`pychain (rpc adopttransfers \w+ \d+ \w+)`"


def write_adopted_payment(release: Release) -> None:
    """Write a node that has seen a gift and a loan of another node, and has adopted only the gift, as 0.20 can."""
    (release.home / "node").mkdir(mode=0o700, parents=True)
    (release.home / "node" / "pychain.toml").write_text('network = "dev"\np2p_port = 0\napi_port = 0\n')
    genesis, landlord = packaged_spec("dev").genesis_hash, dev_key(5).public_key
    transfers = [
        sign_transfer(dev_key(0), genesis, sequence, Payment(landlord, COIN, memo=memo))
        for sequence, memo in enumerate((b"loan", b"gift"))
    ]
    with release.node("node") as node, BlockingClient.connect(datadir=node.datadir) as client:
        node.rpc("generateblock", DEV_ADDRESS, [each.raw.hex() for each in transfers])
        with pytest.raises(RefusedError, match=ADOPTION) as refusal:
            client.pay(dev_key(0), LANDLORD, COIN, memo="gift", idempotency_key="another gift")
        (arguments,) = re.findall(ADOPTION, refusal.value.message)
        assert release.try_run(*arguments.split(), "--datadir", "node", "--network", "dev") is not None


def make(program: Path, target: Path) -> None:
    """Run the release `program`, and store its files and answers in the directory `target`."""
    with tempfile.TemporaryDirectory() as name:
        release = Release(program, Path(name))
        (release.home / "office.toml").write_text(SPEC)
        (release.home / "node").mkdir(mode=0o700)
        (release.home / "node" / "pychain.toml").write_text(settings_with_spec(release))
        write_files(release)
        with release.node("node") as node, release.node("other") as other:
            write_chain(release, node)
            node.rpc("addnode", other.p2p, "add")
            node.wait_until(lambda: node.rpc("getconnectioncount"))
            answers = {
                "version": release.try_run("--version"),
                "time": START + 500,
                "asked": [[call, node.rpc(*call)] for call in calls_to_record(node)],
                "peer": other.p2p,
            }
        release.run_json("chain", "export", "chain.dat", "--datadir", "node")
        answers["commands"] = {
            arguments: release.try_run(*arguments.split(), "--json", "--datadir", "node") for arguments in COMMANDS
        }
        answers["killed"] = kill_while_mining(release)
        answers["devnet"] = make_devnet(release)
        if release.try_run("wallet", "shared", "--help") is not None:
            answers["kit"] = write_tool_files(release)
            answers["multisig"] = write_multisig(Release(program, release.home / "multisig"))
        if release.try_run("network", "close", "--help") is not None:
            answers["closed"] = write_closed_network(Release(program, release.home / "closed"))
        if release.try_run("app", "publish", "--help") is not None:
            answers["published"] = write_published_network(Release(program, release.home / "published"))
        if release.try_run("backup", "--help") is not None:
            answers["backup"] = write_backup(Release(program, release.home / "backup"))
        if "--public-url" in (release.try_run("node", "--help") or ""):
            answers["url"] = write_network_with_url(Release(program, release.home / "url"))
        version = Version(answers["version"].split()[1])
        if version >= Version("0.12"):
            answers["notify"] = write_notify_backlog(Release(program, release.home / "notify"))
        if version >= Version("0.16"):
            answers["crashed"] = write_notify_crash(Release(program, release.home / "crashed", has_password=False))
            answers["replaced"] = write_replaced_files(Release(program, release.home / "replaced"))
        if version >= Version("0.18"):
            answers["keyed"] = write_keyed_payments(Release(program, release.home / "keyed", has_password=False))
        if version >= Version("0.20"):
            write_adopted_payment(Release(program, release.home / "adopted", has_password=False))
        pack(release.home, target, answers)


def pack(home: Path, target: Path, answers: dict[str, Any]) -> None:
    """Write the two files of a release into a new directory."""
    target.mkdir()
    with tarfile.open(target / "files.tar.gz", "w:gz") as archive:
        archive.add(home, ".", filter=_is_kept)
    (target / "answers.json").write_text(json.dumps(answers, indent=1, ensure_ascii=False) + "\n")


def _is_kept(entry: tarfile.TarInfo) -> tarfile.TarInfo | None:
    """Leave out locks, text logs and the second node. The log of own transfers is data, so it stays."""
    is_excluded = entry.name.startswith("./other") or entry.name.endswith((".lock", "lock.mdb", ".log"))
    return None if is_excluded and "own-transfers" not in entry.name else entry


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as empty_home, isolated_environment(Path(empty_home)):
        make(Path(sys.argv[1]).absolute(), Path(sys.argv[2]))
