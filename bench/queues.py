"""Long queues: the CPU time to admit an account's 10,000th pending transfer, compared with its 10th.

    python bench/queues.py [--rounds N]

Each transfer is one request to a node in this process, and includes its signature check and the log of local transfers.
The time of a position is the median over that transfer and its neighbours, in all rounds. The program fails if the
ratio is above 1.5. It also reports the node's longest turn while the queue is filled, mined and reorganised.
"""

from __future__ import annotations

import argparse
import sys
import time
from statistics import median

import chains
import support  # noqa: F401 (makes `tests` importable)

from pychain.base.time import Now
from pychain.chain.spec import parse_spec
from pychain.consensus.rulebook import Rulebook
from pychain.ledger.mempool import MempoolLimits
from pychain.ledger.template import BlockTemplate
from pychain.node.config import NodeConfig
from pychain.node.effects import Effect
from pychain.node.inputs import Input
from pychain.node.requests import GetTemplate, InvalidateBlock, SubmitBlock, SubmitTransfer
from tests.support.node_driver import LoneNode

LENGTH = 10_000
EARLY, LATE = slice(5, 15), slice(LENGTH - 10, LENGTH)
MAX_RATIO = 1.5


class TimedNode(LoneNode):
    """A node that records the CPU time of its longest turn."""

    def __init__(self, rulebook: Rulebook) -> None:
        limits = MempoolLimits(max_pending_per_account=LENGTH)
        super().__init__(rulebook, rulebook.spec.start_time + 1_000, None, NodeConfig(rulebook, mempool=limits))
        self._longest_ns = 0
        handle = self.node.handle

        def timed(incoming: Input, now: Now) -> list[Effect]:
            began_ns = time.thread_time_ns()
            effects = handle(incoming, now)
            self._longest_ns = max(self._longest_ns, time.thread_time_ns() - began_ns)
            return effects

        self.node.handle = timed

    def pop_longest_turn_ms(self) -> float:
        longest_ns, self._longest_ns = self._longest_ns, 0
        return longest_ns / 1e6


def fill(node: TimedNode, raws: list[bytes]) -> list[float]:
    """Submit the transfers one by one, and return the CPU microseconds of each."""
    times = []
    for raw in raws:
        began_ns = time.thread_time_ns()
        answer = node.request(SubmitTransfer(raw))
        times.append((time.thread_time_ns() - began_ns) / 1e3)
        assert isinstance(answer, bytes), answer
    return times


def mine_and_undo(node: TimedNode, recipient: bytes) -> dict[str, float]:
    """Mine the whole queue and disconnect that block. Returns the longest event-loop stall of each step, in ms."""
    template = node.request(GetTemplate())
    assert isinstance(template, BlockTemplate)
    turns = {"template": node.pop_longest_turn_ms()}
    coinbase = template.coinbase(recipient, bytes(32))
    blocks = (template.block(coinbase, template.time, nonce) for nonce in range(1_000))
    block = next(block for block in blocks if int.from_bytes(block.hash, "little") <= template.target)
    node.request(SubmitBlock(block.raw))
    assert len(node.node.queries.mempool) == 0
    turns["block"] = node.pop_longest_turn_ms()
    node.request(InvalidateBlock(block.hash))
    assert len(node.node.queries.mempool) == LENGTH
    return turns | {"reorganisation": node.pop_longest_turn_ms()}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=5)
    rounds = parser.parse_args().rounds
    payer, recipient = chains.accounts(2)
    spec = parse_spec(chains.network([(payer.key, chains.BALANCE)], dev=False))
    raws = [payer.pay(spec.genesis_hash, recipient.key) for _ in range(LENGTH)]
    early, late, turns = [], [], []
    for _ in range(rounds):
        node = TimedNode(Rulebook(spec))
        times = fill(node, raws)
        early += times[EARLY]
        late += times[LATE]
        turns.append({"filling": node.pop_longest_turn_ms(), **mine_and_undo(node, recipient.key)})
    ratio = median(late) / median(early)
    print(f"10th transfer {median(early):.1f} us, {LENGTH:,}th {median(late):.1f} us: ratio {ratio:.2f}")
    print("longest turn, ms:", ", ".join(f"{step} {median(each[step] for each in turns):.1f}" for step in turns[0]))
    if ratio > MAX_RATIO:
        sys.exit(f"the ratio is above {MAX_RATIO}")


if __name__ == "__main__":
    main()
