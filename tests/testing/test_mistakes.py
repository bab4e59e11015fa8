"""A mistake that would make a test pass without checking anything fails or warns, and its correct form does not."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from pychain.testing import Network, network
from tests.testing.runtimes import in_virtual_and_wide_real

pytestmark = pytest.mark.filterwarnings("error")


@pytest.fixture
def net() -> Iterator[Network]:
    with network(2, world="virtual") as net:
        yield net


@pytest.mark.parametrize(
    ("mistake", "message", "correct"),
    [
        ("assert shop.balance", "balance was not called", "assert not shop.balance()"),
        ("assert shop.balance != 0", "balance was not called", "assert shop.balance != shop.send"),
        ("assert net.supply_is_exact", "supply_is_exact was not called", "net.wait(net.supply_is_exact)"),
        ("assert node.rpc.getblockcount", "getblockcount was not called", "assert not node.rpc.getblockcount()"),
        ("net.wait(lambda: shop.balance)", "balance", "net.wait(node.wallet(0).balance)"),
        ("net.wait(lambda: lambda: False)", "call it", "net.wait(lambda: node)"),
        ("net.wait(lambda: node.tip)", "compare it", "net.wait(lambda: node.tip.hash)"),
        ("net.wait(lambda: [each.tip.height == 5 for each in net])", "use `all", "net.wait(lambda: [0])"),
        ("net.wait(lambda: (node.tip.height == 5, 'why'))", "use `all", "net.wait(lambda: (True, 'why'))"),
        ("net.wait_converged(nodes=[])", "no node is compared", "net.wait_converged(nodes=[0])"),
        ("node.kill(); net[1].pause(); net.wait_converged()", "no node is compared", "net.wait_converged()"),
        ("node.kill(); net[1].kill(); net.supply_is_exact()", "no supply is checked", "net.supply_is_exact()"),
        ("net.partition([0, 1])", "splits nothing", "net.partition([0])"),
        ("net.lag(0.2)", "write 200", "net.lag(0)"),
        ("net.load(tps=0.4)", "no transfer", "net.load(tps=1)"),
        ("node.misbehave(method='getblok')", "did you mean 'getblock'", "node.misbehave(method='chat.say')"),
        ("txid = pay(); node.mine(2); node.reorg(1, drop=[txid])", "not in the last 1 blocks", "pass"),
        ("node.mine(); net.reorg(1, drop=[pay()])", "not dropped", "t = pay(); node.mine(); net.reorg(1, drop=[t])"),
    ],
)
def test_step_without_an_effect_warns(net: Network, mistake: str, message: str, correct: str) -> None:
    shop = net[0].wallet("shop")
    names = {"net": net, "node": net[0], "shop": shop, "pay": lambda: net[0].wallet(0).send(shop, 5)}
    exec(correct, names)

    with pytest.warns(RuntimeWarning, match=message):
        exec(mistake, names)


@pytest.mark.parametrize("lazy", [map, filter])
def test_wait_refuses_a_lazy_result(net: Network, lazy: type) -> None:
    with pytest.raises(TypeError, match=f"returned a {lazy.__name__}"):
        net.wait(lambda: lazy(lambda node: node.tip.height == 5, net))


def test_asynchronous_kit_warns_too() -> None:
    async def is_never_met() -> bool:
        return False

    async def make_mistakes() -> None:
        async with network(2, world="virtual") as net:
            with pytest.warns(RuntimeWarning, match="balance was not called"):
                bool(net[0].wallet("shop").balance)
            with pytest.warns(RuntimeWarning, match="is_never_met"):
                await net.wait(lambda: is_never_met)
            with pytest.warns(RuntimeWarning, match="splits nothing"):
                await net.partition([0, 1])

    asyncio.run(make_mistakes())


def write_plugin(folder: Path, *methods: str) -> dict[str, list[str]]:
    """Write a sub-protocol with these methods, and return the settings that load it."""
    lines = ["from pychain.node import Subprotocol", "class Chat(Subprotocol):", "    name = 'chat'"]
    (folder / "chat.py").write_text("\n".join([*lines, *[f"    def {each}" for each in methods]]), "utf-8")
    return {"plugins": [str(folder / "chat.py")]}


@in_virtual_and_wide_real
@pytest.mark.usefixtures("_world")
def test_misspelt_hook_warns(pychain_network: Callable[..., Network], tmp_path: Path) -> None:
    misspelt = ["on_mesage(self, peer, message): ...", "onConnect(self, peer): ..."]
    helpers = ["on_disconnect(self, peer): ...", "on_disconnected(self): ...", "on_timer(self): ...", "connect(): ..."]

    with pytest.warns(RuntimeWarning) as caught:
        pychain_network(1, settings=write_plugin(tmp_path, *misspelt, *helpers))

    assert {str(each.message) for each in caught} == {
        "the node never calls Chat.on_mesage: the hook's name is on_message",
        "the node never calls Chat.onConnect: the hook's name is on_connect",
    }


def test_hook_that_yields_is_refused(tmp_path: Path) -> None:
    settings = write_plugin(tmp_path, "on_connect(self, peer): yield peer")
    with pytest.raises(ValueError, match="on_connect would never run"), network(1, world="virtual", settings=settings):
        pass


@pytest.mark.pychain(world="virtual")
def test_network_warns_that_it_ignores_the_marker(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("PYCHAIN_WORLD", raising=False)
    with pytest.warns(RuntimeWarning, match='pass world="virtual"'):
        network(1)
