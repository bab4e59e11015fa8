"""One Ctrl-C or timeout at any moment ends a test with a simulated node's URL. The signals are real."""

import subprocess
import sys

import pytest

from tests.testing.runtimes import TIMEOUT_S, environment

ROUNDS = """
import faulthandler, random, signal, sys
from pychain.testing import network
from pychain.testing.explore.faults.injection import Injection
from pychain.testing.explore.faults.kinds import Fault
from pychain.testing.explore.faults.pacing import Pace
from pychain.testing.explore.timing import Timing

def interrupt(*_):
    global is_interrupted
    is_interrupted = True
    raise KeyboardInterrupt

def restart():
    node.restart()

def pay_and_mine():
    node.wallet(0).send(node.wallet(1), 1)
    node.mine()
    node.wait(lambda: node.tip.height)

rounds, seed, kinds = int(sys.argv[1]), int(sys.argv[2]), sys.argv[3:]
draw = random.Random(seed)
signal.signal(signal.SIGALRM, interrupt)
for number in range(rounds):
    faulthandler.dump_traceback_later(100, exit=True)
    is_interrupted = False
    if kinds:
        pace = Pace(interval_s=0.001, first_step=draw.choice([None, 0]))
        Timing.current = Timing({}, faults=Injection(pace, Fault(draw.choice(kinds), draw.choice([3, 4]))))
    try:
        with network(1, world="virtual") as net:
            node = net[0]
            steps = [node.rpc.getblockcount, node.rpc.getblockcount, lambda: net.sleep(0.001), restart]
            step = pay_and_mine if kinds else draw.choice(steps)
            assert node.url
            step()  # the imports of a first call are not interrupted
            signal.setitimer(signal.ITIMER_REAL, draw.uniform(0.0001, 0.03 if kinds else 0.004))
            while not is_interrupted:
                step()
    except KeyboardInterrupt:
        pass
    except Exception as error:  # an interrupt may hit a node in the middle of its work
        assert is_interrupted and "lock" not in str(error).split(), error
"""


@pytest.mark.parametrize(
    ("rounds", "kinds"),
    [
        (150, ""),
        pytest.param(1_500, "", marks=pytest.mark.wide),
        pytest.param(400, "undone-block other-txid missed-block fee-bump undone-block-later", marks=pytest.mark.wide),
    ],
)
def test_network_closes_after_an_interrupt(rounds, kinds, run_seed):
    command = [sys.executable, "-c", ROUNDS, str(rounds), str(run_seed), *kinds.split()]
    done = subprocess.run(command, env=environment(), capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert done.returncode == 0, done.stderr
