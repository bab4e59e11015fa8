"""Answers one read from a node that is behind, as a load balancer can.

The answer comes from a new simulated node. Undoing the real node's last block would not do, because a node remembers
what it has lost, and sends events for it.
"""

from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial
from typing import Any

from pychain.api.http.message import Request, Response
from pychain.base.errors import PychainError
from pychain.chain.hashes import hash_hex
from pychain.chain.header import HEADER_BYTES, decode_header
from pychain.testing.runtime import CALL_TIMEOUT_S
from pychain.testing.virtual import VirtualNetwork

SETTLE_S = 1.0
"""Simulated time in which the new node's applications process its blocks."""


def answer_from_behind(network: VirtualNetwork, node: int, request: Request) -> Response | None:
    """Returns the answer of a node that lacks the last pending transfer of `node`, or else its last block.

    That node has the same chain spec, applications, plugins and settings. Returns None if there is nothing to lack, or
    if no new node can get the same state, as after the test has set a clock far back.
    """
    with suppress(PychainError):
        return _ask_new_node(network, node, request)
    return None


def _ask_new_node(network: VirtualNetwork, node: int, request: Request) -> Response | None:
    def call_real(method: str, *params: Any) -> Any:
        return VirtualNetwork.call(network, node, method, params, CALL_TIMEOUT_S)

    template = call_real("getblocktemplate")
    pending = [each["data"] for each in template["transactions"]]
    blocks = _read_chain(call_real, template["previousblockhash"], template["height"] - 1)
    if not (pending or blocks):
        return None
    settings = network._settings.get(network._hosts[node].name)
    new = VirtualNetwork.create(network.spec, 1, (), network.seed, apps=network._apps, settings=settings)
    with closing(new):
        call = partial(new.call, 0, timeout_s=CALL_TIMEOUT_S)
        call("dev_shiftclock", [network.wall_s(node) - new.wall_s(0)])
        if any(call("submitblock", [raw]) for raw in (blocks if pending else blocks[:-1])):
            return None
        for raw in pending[:-1]:
            call("sendrawtransaction", [raw, 0])
        new.sleep(SETTLE_S)
        host = new._hosts[0]
        return new._lock.serve(host, partial(host.api.forward, request), lambda: None, waits=False).result


def _read_chain(call: Callable[..., Any], tip: str, height: int) -> list[str]:
    """Returns the blocks up to `tip` in hex. It follows their parents, because the test may mine meanwhile."""
    blocks = []
    for _ in range(height):
        blocks.append(call("getblock", tip, 0))
        tip = hash_hex(decode_header(bytes.fromhex(blocks[-1][: 2 * HEADER_BYTES])).prev_hash)
    return blocks[::-1]
