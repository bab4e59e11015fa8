"""Beside Bitcoin Core: the same work in alternating rounds, each side in processes of its own on loopback.

    python bench/core.py BITCOIND [--only import sync send rest] [--rounds N] [--against PYTHON]... [--keep DIRECTORY]

Both chains have 210,000 signed transfers of 10,000 keys, in blocks of 2,000. Core runs on regtest without the
consistency checks of regtest, and checks every signature. --against adds the pychain of another interpreter. --keep
saves making the chains again; Core's is good for a day. Needs coincurve (PyPI) and wrk (Debian).
"""

from __future__ import annotations

import argparse
import base64
import json
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection
from pathlib import Path
from statistics import median, quantiles
from typing import Any

import chains
import regtest
from processes import resident_bytes

SHAPE = chains.Shape()
CONNECTIONS = 16
SEND_S = 3
SENT_EACH = 8
"""Transfers of each key that are ready to be sent: more than `SEND_S` allows."""
PROBE_S = 0.005
TIMEOUT_S = 300
WRK = """
wrk.method = 'POST'
wrk.headers['Content-Type'] = 'application/json'
local line
function init(args) line = io.lines(args[1]) end
function request()
  return wrk.format(nil, nil, nil, '{"jsonrpc":"2.0","id":1,"method":"sendrawtransaction","params":["'..line()..'"]}')
end
"""
Figures = dict[str, float]


class Pychain:
    """One side: its files in `made`, and how to run it."""

    cookie = ".cookie"
    height = (SHAPE.accounts + SHAPE.transfers) // SHAPE.a_block

    def __init__(self, program: str, made: Path) -> None:
        self.program, self.made = program, made
        if not (made / "whole").exists():
            made.mkdir(parents=True, exist_ok=True)
            (made / "send.txt").write_text("".join([f"{raw.hex()}\n" for raw in self.write()]))
            self.load(made / "whole")

    def write(self) -> list[bytes]:
        """Make the chain's file. Returns transfers that are valid on its tip."""
        spec, payers = chains.write(self.made, SHAPE), chains.accounts(SHAPE.accounts)
        for payer in payers:
            payer.sequence = SHAPE.transfers // SHAPE.accounts
        return list(chains.transfers(spec.genesis_hash, payers, SENT_EACH))

    def command(self, datadir: Path) -> list[str]:
        return [self.program, "-Pm", "pychain", f"--network={self.made / 'network.toml'}", f"--datadir={datadir}"]

    def loading(self) -> list[str]:
        return ["chain", "import", str(self.made / "chain.dat")]

    def serving(self, p2p: int, api: int) -> list[str]:
        return ["node", "--connect-only", "--listen=127.0.0.1", f"--p2p-port={p2p}", f"--api-port={api}"]

    def load(self, datadir: Path) -> None:
        datadir.mkdir(exist_ok=True)
        subprocess.run([*self.command(datadir), *self.loading()], check=True, stdout=subprocess.DEVNULL)


class Core(Pychain):
    """The other side."""

    cookie = "regtest/.cookie"
    height = Pychain.height + regtest.MATURITY

    def write(self) -> list[bytes]:
        return regtest.write(self.made, SHAPE, SENT_EACH)

    def command(self, datadir: Path) -> list[str]:
        alone = ("connect", "dnsseed", "fixedseeds", "discover", "natpmp", "listenonion")
        off = (*alone, "checkblockindex", "checkmempool", "assumevalid", "persistmempool", "printtoconsole")
        return [self.program, "-regtest", f"-datadir={datadir}", *[f"-{name}=0" for name in off]]

    def loading(self) -> list[str]:
        return ["-listen=0", "-server=0", "-stopafterblockimport", f"-loadblock={self.made / 'chain.dat'}"]

    def serving(self, p2p: int, api: int) -> list[str]:
        return ["-listen=1", f"-bind=127.0.0.1:{p2p}", f"-rpcport={api}", f"-rpcthreads={CONNECTIONS}"]


class Node:
    """A running daemon of either side."""

    def __init__(self, side: Pychain, datadir: Path) -> None:
        with socket.create_server(("127.0.0.1", 0)) as one, socket.create_server(("127.0.0.1", 0)) as other:
            self.p2p, self.api = one.getsockname()[1], other.getsockname()[1]
        command = [*side.command(datadir), *side.serving(self.p2p, self.api)]
        self.process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        self.connection = HTTPConnection("127.0.0.1", self.api, timeout=TIMEOUT_S)
        self.login = ""

    def call(self, method: str, *params: object) -> Any:
        """KeyError where the node refuses."""
        body = json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": params}).encode()
        self.connection.request("POST", "/", body, {"Authorization": self.login, "Content-Type": "application/json"})
        return json.load(self.connection.getresponse())["result"]

    def close(self) -> None:
        self.connection.close()
        self.process.terminate()
        self.process.wait()


@contextmanager
def running(side: Pychain, datadir: Path) -> Iterator[Node]:
    with closing(Node(side, datadir)) as node:
        while True:
            assert node.process.poll() is None, f"{node.process.args} has ended"
            with suppress(OSError, KeyError, ValueError), closing(node.connection):
                node.login = "Basic " + base64.b64encode((datadir / side.cookie).read_bytes().strip()).decode()
                node.call("getblockcount")
                break
            time.sleep(10 * PROBE_S)
        yield node


def imported(side: Pychain, fresh: Path) -> Figures:
    begin = time.perf_counter()
    side.load(fresh)
    took = time.perf_counter() - begin
    with running(side, fresh) as node:
        assert node.call("getblockcount") == side.height
    return {"validate from disk, s": took}


def synced(side: Pychain, fresh: Path) -> Figures:
    with running(side, side.made / "whole") as source, running(side, fresh) as node:
        begin, height, waits = time.perf_counter(), 0, []
        node.call("addnode", f"127.0.0.1:{source.p2p}", "onetry")
        while height < side.height:
            time.sleep(PROBE_S)
            asked = time.perf_counter()
            assert asked - begin < TIMEOUT_S, "the sync does not end"
            height = node.call("getblockcount")
            waits.append(1000 * (time.perf_counter() - asked))
        took = time.perf_counter() - begin
    slow = quantiles(waits, n=100, method="inclusive")[-1]
    return {"sync from one peer, s": took, "99 of 100 getblockcount meanwhile, ms": slow}


def sent(side: Pychain, fresh: Path) -> Figures:
    """Counts the transfers that are in the mempool afterwards."""
    shutil.copytree(side.made / "whole", fresh, dirs_exist_ok=True)
    (fresh / "send.lua").write_text(WRK)
    with running(side, fresh) as node:
        options = [
            "-t1",
            f"-c{CONNECTIONS}",
            f"-d{SEND_S}",
            f"-s{fresh / 'send.lua'}",
            f"-HAuthorization: {node.login}",
        ]
        said = subprocess.check_output(["wrk", *options, f"http://127.0.0.1:{node.api}/", side.made / "send.txt"])
        accepted = node.call("getmempoolinfo")["size"]
    ((answers, seconds),) = re.findall(rb"(\d+) requests in ([\d.]+)s", said)
    assert accepted >= 0.99 * int(answers), f"{accepted} of {int(answers)} were accepted"
    return {"sendrawtransaction, a second": accepted / float(seconds)}


def at_rest(side: Pychain, fresh: Path) -> Figures:
    with running(side, side.made / "whole") as node:
        time.sleep(1)
        return {"resident memory at rest, MiB": resident_bytes(node.process.pid) / 2**20}


WORK = {"import": imported, "sync": synced, "send": sent, "rest": at_rest}


def compare(sides: list[Pychain], work: str, rounds: int) -> None:
    found: dict[str, list[list[float]]] = defaultdict(lambda: [[] for _ in sides])
    for number in range(rounds):
        for at, side in list(enumerate(sides))[:: -1 if number % 2 else 1]:
            with tempfile.TemporaryDirectory() as fresh:
                for name, figure in WORK[work](side, Path(fresh)).items():
                    found[name][at].append(figure)
    for name, columns in found.items():
        print(name)
        for side, figures in zip(sides, columns, strict=True):
            ratio = median([own / core for own, core in zip(figures, columns[0], strict=True)])
            spread = f"{min(figures):,.2f} to {max(figures):,.2f}"
            print(f"  {side.made.name:<10}{median(figures):10,.2f} ({spread}), {ratio:.2f} of Core's", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("bitcoind")
    parser.add_argument("--only", nargs="+", choices=WORK, default=list(WORK))
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--against", action="append", default=[], metavar="PYTHON")
    parser.add_argument("--keep", type=Path)
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as temporary:
        place = Path(arguments.keep or temporary).resolve()
        others = [Pychain(python, place / f"against{at}") for at, python in enumerate(arguments.against, 1)]
        sides = [Core(arguments.bitcoind, place / "Core"), Pychain(sys.executable, place / "pychain"), *others]
        for work in arguments.only:
            compare(sides, work, arguments.rounds)


if __name__ == "__main__":
    main()
