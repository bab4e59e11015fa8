"""Two simulated nodes under all checkers, with ways to plant a fault that also work on the compiled build."""

from types import SimpleNamespace

import pytest

from pychain.chain.transaction import decode_transfer
from pychain.ledger.store import DamagedBlockError
from pychain.node.effects import Dial
from pychain.node.events import NewTip
from pychain.node.requests import SetMining
from pychain.sim.stage import Stage, reward_key, spec_of
from pychain.testing.conformance.keys import dev_signer
from tests.sim.planted import do_nothing


class CheckedPair:
    """A miner, and a follower that dials it and gets the fault. Both find blocks only on demand."""

    def __init__(self, patch, stage=None, blocks=2):
        self.patch = patch
        self.stage = stage or Stage(1, do_nothing)
        self.world = self.stage.open(spec_of(10), delay_ms=10)
        self.world.keeps_alive = False  # pings would end a connection on which `stop_relay` has planted its fault
        self.inspector = self.stage.inspector
        self.inspector.checks_progress = True
        self.miner = self.world.add("miner")
        self.follower = self.world.add("follower", ["miner"])
        self.world.start()
        self.world.run_for(2)
        self.blocks = [self.mine() for _ in range(blocks)]

    @property
    def queries(self):
        """The follower's queries, whose methods a test may replace."""
        return self.follower.node.queries

    def misreport_pending(self, method, answer):
        """Give a method of `queries.pending` a fixed answer. A copy replaces the object, which may be compiled."""
        pending = self.queries.pending
        methods = {name: getattr(pending, name) for name in dir(pending) if not name.startswith("_")}
        methods[method] = lambda _: answer
        self.patch.setattr(self.queries, "pending", SimpleNamespace(**methods))

    def broken_rules(self):
        """Run the final checks, and return the rules that have been reported so far."""
        self.inspector.run_final_checks(self.world.hosts.values())
        return {violation.rule for violation in self.inspector.violations}

    def mine(self, host=None, wait_s=2):
        host = host or self.miner
        host.ask(SetMining(reward_key(0 if host is self.miner else 1)))
        block = host.find_block()
        self.world.run_for(wait_s)
        return block

    def transfer(self, sequence=0, fee=5_000):
        genesis = self.world.rulebook.spec.genesis_hash
        return decode_transfer(dev_signer(3).transfer(genesis, sequence, dev_signer(4).key, 1, fee))

    def pay(self, host=None, **fields):
        transfer = self.transfer(**fields)
        self.inspector.payments.submit(host or self.follower, transfer.raw)
        self.world.run_for(3)
        return transfer

    def publish(self, event):
        """Give the checkers an event that the follower has not published."""
        self.inspector.published(self.follower, event)

    def mine_with_tip_event(self, change):
        """Mine a block. The checkers get `change(event)` for the follower's new tip, or nothing if that is None."""
        published = self.inspector.published

        def publish_changed(host, event):
            changed = change(event) if host is self.follower and isinstance(event, NewTip) else event
            if changed is not None:
                published(host, changed)

        with self.patch.context() as patch:
            patch.setattr(self.inspector, "published", publish_changed)
            return self.mine()

    def stop_relay(self, host=None):
        """Discard what a host sends, by default the miner. Unlike `silence`, this is not known to the checkers."""
        for connection in self.world._connections.values():
            if connection.host is (host or self.miner):
                connection.stream = self.world._nowhere

    def damage(self, block):
        """Corrupt the follower's copy of a block, and let its node find that out."""
        self.follower.disk.damage(block.hash)
        with pytest.raises(DamagedBlockError):
            self.follower.body(block.hash)

    def stop_dialling(self):
        """Discard the further dials of all hosts, also of new ones, although the checkers can reach the miner."""

        def discard_dials(host):
            host._effect_handlers[Dial] = do_nothing

        self.world.furnish = discard_dials
        for host in self.world.hosts.values():
            discard_dials(host)
