"""Beside Bitcoin Core: the same work in alternating rounds, each side in processes of its own on loopback.

    python bench/core.py BITCOIND [--only import sync send rest] [--rounds N] [--against PYTHON]... [--keep DIRECTORY]

Both chains have 210,000 signed transfers of 10,000 keys, in blocks of 2,000. Core runs on regtest without the
consistency checks of regtest, and checks every signature. --against adds the pychain of another interpreter. --keep
saves making the chains again; Core's is good for a day. Needs coincurve (PyPI) and wrk (Debian).
"""

from __future__ import annotations

import argparse
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from statistics import quantiles

import chains
import regtest
from daemons import TIMEOUT_S, Daemon
from processes import resident_bytes
from rounds import Results, compare

SHAPE = chains.Shape()
CONNECTIONS = 16
SEND_S = 3
SENT_EACH = 8
"""Transfers of each key that are ready to be sent: more than `SEND_S` allows."""
PROBE_S = 0.005
WRK = """
wrk.method = 'POST'
wrk.headers['Content-Type'] = 'application/json'
local line
function init(args) line = io.lines(args[1]) end
function request()
  return wrk.format(nil, nil, nil, '{"jsonrpc":"2.0","id":1,"method":"sendrawtransaction","params":["'..line()..'"]}')
end
"""


class Pychain:
    """One side: how to run it, on a packaged network or on the chain that `prepare` puts into `made`."""

    cookie = ".cookie"
    height = (SHAPE.accounts + SHAPE.transfers) // SHAPE.a_block

    def __init__(self, name: str, program: str, place: Path, network: str | None = None) -> None:
        self.name, self.program, self.made = name, program, place / name
        self.network = network or self.made / "network.toml"

    def prepare(self) -> None:
        """Make the side's files, unless an earlier run has kept them."""
        if not (self.made / "whole").exists():
            self.made.mkdir(parents=True, exist_ok=True)
            (self.made / "send.txt").write_text("".join([f"{raw.hex()}\n" for raw in self.write()]))
            self.load(self.made / "whole")

    def write(self) -> list[bytes]:
        """Make the chain's file. Returns transfers that are valid on its tip."""
        spec, payers = chains.write(self.made, SHAPE), chains.accounts(SHAPE.accounts)
        for payer in payers:
            payer.sequence = SHAPE.transfers // SHAPE.accounts
        return list(chains.transfers(spec.genesis_hash, payers, SENT_EACH))

    def command(self, datadir: Path) -> list[str]:
        return [self.program, "-Pm", "pychain", f"--network={self.network}", f"--datadir={datadir}"]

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


@contextmanager
def running(side: Pychain, datadir: Path) -> Iterator[Daemon]:
    with closing(Daemon(datadir)) as node:
        node.start([*side.command(datadir), *side.serving(node.p2p, node.api)])
        node.wait_until_ready(side.cookie)
        yield node


def imported(side: Pychain, fresh: Path) -> Results:
    begin = time.perf_counter()
    side.load(fresh)
    took = time.perf_counter() - begin
    with running(side, fresh) as node:
        assert node.call("getblockcount") == side.height
    return {"validate from disk, s": took}


def synced(side: Pychain, fresh: Path) -> Results:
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


def sent(side: Pychain, fresh: Path) -> Results:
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


def at_rest(side: Pychain, fresh: Path) -> Results:
    with running(side, side.made / "whole") as node:
        time.sleep(1)
        return {"resident memory at rest, MiB": resident_bytes(node.process.pid) / 2**20}


WORK = {"import": imported, "sync": synced, "send": sent, "rest": at_rest}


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
        others = [Pychain(f"against{at}", python, place) for at, python in enumerate(arguments.against, 1)]
        sides = [Core("Core", arguments.bitcoind, place), Pychain("pychain", sys.executable, place), *others]
        for side in sides:
            side.prepare()
        for work in arguments.only:
            compare(sides, WORK[work], arguments.rounds)


if __name__ == "__main__":
    main()
