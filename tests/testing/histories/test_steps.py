"""Each step of a drawn history really happens, and its bounds hold. The evidence does not come from the history."""

import sys
import threading
from collections import Counter
from contextlib import suppress

import pytest

from pychain.chain.spec import packaged_text
from pychain.chain.transaction import SharedTransfer, decode_transaction
from pychain.client import BlockingClient, ClientError
from pychain.testing import History, UnansweredError, network
from pychain.testing.histories import machine_faults, node_faults
from pychain.testing.histories.journal import Step
from tests.testing.histories.shop import Shop, all_but

WORLDS = pytest.mark.parametrize("world", ["virtual", "real"])


@pytest.fixture
def node():
    with network(1, world="virtual") as net:
        yield net[0]


@pytest.fixture(autouse=True)
def short_outages(monkeypatch):
    monkeypatch.setattr(node_faults, "OUTAGES_S", (0.3,))


def read_chain(node):
    """Returns the transactions of the active chain, as the node reports them."""
    hashes = [node.call("getblockhash", height) for height in range(1, node.tip.height + 1)]
    return [each for block in hashes for each in node.call("getblock", block, 2)["tx"]]


class DepthWatch:
    """Measures each node's deepest reorganisation from the blocks that it has had."""

    def __init__(self, net):
        self._chains = {node: [] for node in net}
        self.deepest = Counter()

    def update(self):
        for node, chain in self._chains.items():
            with suppress(UnansweredError):
                depth = 0
                while chain and node.call("getblockheader", chain[-1])["confirmations"] < 0:
                    chain.pop()
                    depth += 1
                self.deepest[node.index] = max(self.deepest[node.index], depth)
                chain += [node.call("getblockhash", each) for each in range(len(chain) + 1, node.tip.height + 1)]


def test_history_finds_a_sender_that_never_sends_again(node, tmp_path):
    history = Shop(node, tmp_path, bug="sends once").make_history(without=all_but("drop", "leave_out"))

    with pytest.raises(AssertionError) as raised:
        history.run(timeout=0.2)

    (note,) = raised.value.__notes__
    assert "at `books_match_the_chain`, which must hold eventually" in note
    assert "Bounds: 3 confirmations; reorganisations up to depth 2; pays shop; without reorg" in note
    assert "the nodes drop the pending transfer" in note
    assert "\n  withdraw" in note


@pytest.mark.wide
@pytest.mark.linux("/proc")
@WORLDS
def test_service_meets_each_fault_of_its_node_and_machine(world, tmp_path):
    faults = "bad_calls", "lagging", "outage", "kill", "pause", "full_disk"
    with network(1, world=world) as net:
        shop = Shop(net[0], tmp_path)
        pauses = []
        supervisor = shop.program._supervisor
        history = shop.make_history(without=all_but(*faults), load_balanced=True)
        pause = supervisor.pause

        def pause_and_look():
            pause()
            processes = supervisor.list_processes()
            net.wait(lambda: all(each.status() == "stopped" for each in processes))
            pauses.append(processes)

        supervisor.pause = pause_and_look
        counts = history.run()
        output = shop.program.output

    assert 0 < output.count("started") - 1 <= counts["SIGKILLs"] + counts["SIGTERMs"]
    assert 0 < output.splitlines().count("got SIGTERM") <= counts["SIGTERMs"]
    assert 0 < output.count("HTTP Error 500") <= counts["failed calls"]
    assert 0 < output.count("met IncompleteRead") <= counts["lost answers"] + counts["outages"]
    assert "Connection refused" in output
    assert "disk I/O error" in output
    assert len(pauses) >= counts["pauses"] > 0
    assert counts["SIGKILLs"]
    assert counts["slow calls"]
    assert counts["outdated answers"]


@pytest.mark.wide
def test_payers_and_miners_make_each_of_their_steps(node):
    shop, pending = node.wallet("shop"), {}
    faults = all_but("reward", "bump", "drop", "leave_out", "flood", "reorg")
    history = History(node, watch=[shop], memos=["order 1"], deepest_reorg=4, without=faults)

    @history.always
    def remember_pending():
        for txid in set(node.call("getrawmempool")) - pending.keys():
            pending[txid] = node.call("getrawtransaction", txid, True)

    counts = history.run(16)

    chain = read_chain(node)
    transfers = [each for each in chain if each["type"] != "coinbase"]
    by_slot = {(each["sender"], each["sequence"]): each for each in transfers}
    rivals = [(old, by_slot.get((old["sender"], old["sequence"]))) for old in pending.values()]
    rivals = [(old, new) for old, new in rivals if new and new["fee"] > old["fee"] and old["amount"] > 1]
    assert any((new["recipient"], new["amount"]) == (old["recipient"], old["amount"]) for old, new in rivals)
    assert any((new["recipient"], new["amount"]) == (old["recipient"], old["amount"] // 2) for old, new in rivals)
    assert any(new["recipient"] == old["sender"] != old["recipient"] for old, new in rivals)
    assert any(each["type"] == "coinbase" and each["recipient"] == shop.address for each in chain)
    assert {b"", b"order 1", b"\xff\x00\xfe", b"m" * 512} <= {bytes.fromhex(each["memo"]) for each in transfers}
    assert {1, 2**32 + 1} <= {each["amount"] for each in transfers}
    assert any(each["sender"] == each["recipient"] and each["amount"] > 1 for each in transfers)
    assert any(isinstance(decode_transaction(bytes.fromhex(each["hex"])), SharedTransfer) for each in transfers)
    assert max(Counter((each["sender"], each["amount"], each["memo"]) for each in transfers).values()) > 1
    assert max(Counter(each.block for each in history.transfers()).values()) >= 120
    assert len(node.call("getchaintips")) - 1 == counts["reorganisations"]
    of_chain = ["returns to the first branch", "double spends", "dropped transfers", "delayed transfers"]
    assert all(counts[name] for name in [*of_chain, "revived transfers", "floods", "replaced transfers"])
    assert [(each.txid, each.amount) for each in history.transfers(rewards=True)] == [
        (each["txid"], each["amount"]) for each in chain
    ]


@pytest.mark.wide
@WORLDS
@pytest.mark.parametrize(("count", "deepest"), [(1, 3), (3, 1), (3, 3), (2, 0)])
def test_no_node_has_a_deeper_reorganisation_than_allowed(world, count, deepest):
    with network(count, world=world, topology="line") as net:
        watch, node = DepthWatch(net), net[count // 2]
        faults = all_but("reorg", "partition", "outage")
        history = History(node, watch=[node.wallet("shop")], deepest_reorg=deepest, without=faults)
        history.always(watch.update)

        counts = history.run(6)

        assert watch.deepest[node.index] == deepest == max(watch.deepest.values())
        assert bool(counts["partitions"]) == (count > 1)


@pytest.mark.wide
def test_node_falls_behind_and_gets_blocks_that_came_while_it_was_away():
    with network(3, world="virtual") as net:
        history, lags = History(net[0], without=all_but("partition", "outage")), []
        history.always(lambda: lags.append(net[1].tip.height - net[0].tip.height))
        heights_while_down = []

        @history.action
        def look(draw):
            if not net[0].is_awake:
                heights_while_down.append((max(node.tip.height for node in net.awake), last_height[0]))

        last_height = [0]
        history.always(lambda: last_height.__setitem__(0, net[0].tip.height))
        history.run(3)

    assert max(lags) > 0
    assert heights_while_down
    assert all(others > own for others, own in heights_while_down)


@pytest.mark.wide
def test_keys_are_used_only_with_leave(node):
    shop, spender, drained, refilled = node.wallet(0), node.wallet(1), node.wallet(2), node.wallet("new hot wallet")
    faults = all_but("drain", "bump", "reorg", "reward")
    bounds = {"spend_from": [spender], "drain": [drained], "refill": [refilled], "deepest_reorg": 2}
    history, own, balances = History(node, watch=[shop], without=faults, **bounds), {}, []

    @history.action
    def pay_as_the_program(draw):
        memo = f"payout {len(own)}".encode()
        own[memo] = draw.randint(100, 9_999)
        spender.send(node.wallet("ann"), own[memo], memo=memo)

    history.always(lambda: balances.append(drained.balance()))
    history.run(12)

    transfers = [each for each in read_chain(node) if "sender" in each]
    senders = {each["sender"] for each in transfers}
    assert senders & {node.wallet(number).address for number in range(10)} == {spender.address, drained.address}
    assert min(balances) <= 5_000 < balances[-1]
    assert refilled.balance() > 0
    payouts = [each for each in transfers if bytes.fromhex(each["memo"]) in own]
    assert any(each["fee"] > 1_000 for each in payouts)
    assert all(each["amount"] == own[bytes.fromhex(each["memo"])] for each in payouts)


@pytest.mark.wide
def test_same_seed_draws_the_same_chain():
    def draw_chain(seed):
        with network(1, world="virtual", seed=seed) as net:
            history = History(net[0], watch=[net[0].wallet("shop")], deepest_reorg=2, without=["flood"])
            history.always(lambda: None)
            history.run(3)
            return [(each.txid, each.height) for each in history.transfers()]

    assert draw_chain(1) == draw_chain(1) != draw_chain(2)


@pytest.mark.wide
@WORLDS
def test_programs_on_different_nodes_pass_all_faults(world, tmp_path):
    with network(3, world=world) as net:
        shop = Shop(net[0], tmp_path)
        other = net[2].start_program(["sh", "-c", "echo started; exec sleep 600"])

        counts = shop.make_history(other).run()

        assert other.output.count("started") > 1
        assert shop.program.output.count("started") > 1
        assert counts["reorganisations"]


@pytest.mark.wide
@pytest.mark.parametrize("closed", [False, True])
def test_library_in_a_thread_passes(closed):
    with network(2, world="virtual", closed=closed) as net:
        node, balance, stop = net[0], [0], threading.Event()
        shop = node.wallet("shop")

        def follow(cursor=None):
            with BlockingClient.connect(url=node.url, login=node.login) as client:
                while not stop.wait(0.02):
                    with suppress(ClientError):
                        for event in client.follow(cursor, timeout_s=0):
                            paid = sum(each.amount for each in event.block.transfers if each.recipient == shop.address)
                            balance[0] += paid if event.kind == "connected" else -paid
                            cursor = event.cursor

        history = History(node, watch=[shop], deepest_reorg=3)

        @history.eventually
        def balance_matches():
            assert balance[0] == history.received(shop) > 0

        thread = threading.Thread(target=follow)
        thread.start()
        try:
            counts = history.run(4)
        finally:
            stop.set()
            thread.join()

    assert counts[Step.REQUEST.plural] > 0


@pytest.mark.wide
def test_without_linux_the_disk_is_left_out_and_kills_remain(node, tmp_path, monkeypatch):
    monkeypatch.setattr(machine_faults, "sys", type(sys)("sys"))
    monkeypatch.setattr(machine_faults.sys, "platform", "darwin", raising=False)
    shop = Shop(node, tmp_path)
    history = shop.make_history(without=all_but("kill", "full_disk"))

    counts = history.run(1)

    assert counts["SIGKILLs"] > 0
    assert "disk I/O error" not in shop.program.output
    assert "full_disk (needs Linux)" in history._summarise(1)


@pytest.mark.wide
def test_chain_without_rewards_needs_leave_to_spend(tmp_path):
    spec = tmp_path / "lab.toml"
    spec.write_text(packaged_text("dev").replace("5_000_000_000", "0").replace('name = "dev"', 'name = "lab"'))
    with network(1, world="virtual", spec=spec) as net:
        for bounds in ({}, {"spend_from": [net[0].wallet(9)]}):
            history = History(net[0], without=all_but("bump"), **bounds)
            history.always(lambda: None)
            if bounds:
                assert history.run(1)["payments"] > 0
            else:
                with pytest.raises(ValueError, match="spend_from"):
                    history.run(1)
