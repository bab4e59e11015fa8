"""The members' addresses that a node keeps across a restart."""

from __future__ import annotations

from unittest.mock import MagicMock

import pytest

from pychain.p2p.endpoint import Endpoint
from pychain.p2p.membership.dialler import MemberDialler
from pychain.p2p.netaddress import NetAddress
from tests.p2p.recording import at, make_peer


@pytest.mark.parametrize("count", [1, 3, 12])
def test_restarted_member_dials_its_last_url_at_once(count: int) -> None:
    roster, slots = MagicMock(members={1: "admin"}), MagicMock()
    before, after = (MemberDialler(roster, MagicMock(), slots) for _ in range(2))
    peer = make_peer(1, "198.51.100.7", inbound=False)
    for number in range(count):
        peer.listen_address = NetAddress.parse_given(f"https://tunnel{number}.example")
        before.peer_ready(peer, at(0))

    after.load(before.dump())
    after.poll(at(0))

    slots.dial_once.assert_any_call(Endpoint(peer.listen_address))
