"""The CPU time of a sync and of live traffic between two nodes, over ws and wss compared with TCP.

    python bench/carriers.py [--rounds N] [--transfers N] [--live N]

Each result is the sum of both nodes. The sync includes the dial. In the live part, single transfers are sent to the
source, with a block after every 60. `wss` uses the source's own HTTPS port. If nginx is installed, `wss by nginx` uses
the manual's proxy instead, whose own CPU time is not counted.
"""

from __future__ import annotations

import argparse
import shutil
import sys
import tempfile
import time
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import chains
from support.chain_sides import Pychain
from support.daemons import Daemon, run_node, wait_until
from support.processes import exact_cpu_seconds
from support.rounds import Results, compare

from pychain.chain.address import encode_address
from tests.support.ports import reserve_port
from tests.support.proxies import make_certificate, nginx

ACCOUNTS = 2_000
PER_BLOCK = 60
PAUSE_S = 0.005
"""The pause after each live transfer, so that they are relayed in small messages."""
POLL_S = 0.1
"""Nodes are polled rarely, because each call adds to the CPU time that is measured."""
MINER = encode_address("bench", chains.Account(0).key)


@dataclass
class Carrier:
    name: str
    scheme: str = ""
    has_nginx: bool = False


def start_source(carrier: Carrier, network: str | Path, datadir: Path, stack: ExitStack) -> tuple[Daemon, str]:
    """Start the node that has the chain. Returns it, and the address at which `carrier` reaches it."""
    tls_port = reserve_port()
    options = [f"--public-url={carrier.scheme}://127.0.0.1"] if carrier.scheme else []
    if carrier.scheme == "wss" and not carrier.has_nginx:
        options.append(f"--api-tls-port={tls_port}")
    source = stack.enter_context(run_node(datadir, network, *options))
    if carrier.has_nginx:
        stack.enter_context(nginx(datadir, tls_port, source.api))
    addresses = {"": f"127.0.0.1:{source.p2p}", "ws": source.url, "wss": f"wss://127.0.0.1:{tls_port}"}
    return source, addresses[carrier.scheme]


def measure(chain: Pychain, live: list[bytes], carrier: Carrier, directory: Path) -> Results:
    def cpu_ms() -> float:
        return 1000 * (exact_cpu_seconds(source.process.pid) + exact_cpu_seconds(node.process.pid))

    def wait_for_tip() -> None:
        tip = source.call("getbestblockhash")
        wait_until(lambda: node.call("getbestblockhash") == tip, "the node did not follow", 300, POLL_S)

    shutil.copytree(chain.source, directory / "source")
    trust = {"SSL_CERT_FILE": make_certificate(directory / "source")}
    with ExitStack() as stack:
        source, address = start_source(carrier, chain.network, directory / "source", stack)
        node = stack.enter_context(run_node(directory / "new", chain.network, variables=trust))
        source.call("generatetoaddress", 1, MINER)  # A node with an old tip would not accept transfers.

        started = cpu_ms()
        node.call("addnode", address, "onetry")
        wait_for_tip()
        synced = cpu_ms()

        for count, raw in enumerate(live, 1):
            source.call("sendrawtransaction", raw.hex())
            time.sleep(PAUSE_S)
            if count % PER_BLOCK == 0:
                source.call("generatetoaddress", 1, MINER)
        wait_for_tip()
        ended = cpu_ms()
        (peer,) = node.call("getpeerinfo")
    return {
        "sync, CPU ms": synced - started,
        "live traffic, CPU ms": ended - synced,
        "messages with live transfers": peer["messagesrecv"].get("txs", 0),
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--transfers", type=int, default=100_000)
    parser.add_argument("--live", type=int, default=600)
    arguments = parser.parse_args()
    carriers = [Carrier("TCP"), Carrier("ws", "ws"), Carrier("wss", "wss")]
    if shutil.which("nginx"):
        carriers.append(Carrier("wss by nginx", "wss", has_nginx=True))
    with tempfile.TemporaryDirectory() as directory:
        chain, payers = Pychain("chain", sys.executable, Path(directory)), chains.accounts(ACCOUNTS)
        spec = chains.write(chain.directory, chains.Shape(ACCOUNTS, arguments.transfers // ACCOUNTS * ACCOUNTS))
        chain.import_chain(chain.source)
        for payer in payers:
            payer.sequence = arguments.transfers // ACCOUNTS
        live = [payers[number % ACCOUNTS].pay(spec.genesis_hash, payers[0].key) for number in range(arguments.live)]
        compare(carriers, partial(measure, chain, live), arguments.rounds)


if __name__ == "__main__":
    main()
