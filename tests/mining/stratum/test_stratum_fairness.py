"""Turns and places: whatever one host does, another one's miner is served and stays."""

from __future__ import annotations

from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pychain.mining.stratum.server.fairness import ConnectionSlots, EvictionRank, RoundRobin

hosts = st.sampled_from("abcd")


@given(st.lists(hosts, max_size=60))
def test_hosts_take_turns_and_everybody_is_served_once(waiting: list[str]) -> None:
    turns: RoundRobin[tuple[str, int]] = RoundRobin()
    for number, host in enumerate(waiting):
        turns.add(host, (host, number))
    served = []
    while turns:
        served.append(turns.next())
    assert sorted(served) == sorted((host, number) for number, host in enumerate(waiting))
    for place, (host, _) in enumerate(served):
        before = Counter(each for each, _ in served[:place])
        waits = {each for each, _ in served[place:]}
        assert before[host] <= min(before[each] for each in waits) + 1, "nobody is a turn ahead of one who waits"
    with pytest.raises(KeyError):
        turns.next()


def places(*members: tuple[str, str, EvictionRank]) -> ConnectionSlots[str]:
    made: ConnectionSlots[str] = ConnectionSlots()
    for host, member, standing in members:
        made.add(host, member)
        made.set_rank(host, member, standing)
    return made


CONNECTED, LOGGED_IN, WORKING = EvictionRank


@pytest.mark.parametrize(
    ("members", "newcomer", "leaves"),
    [
        ([("a", "1", LOGGED_IN), ("a", "2", CONNECTED), ("a", "3", CONNECTED)], "a", "2"),
        ([("a", "1", WORKING), ("a", "2", LOGGED_IN), ("a", "3", LOGGED_IN)], "a", "2"),
        ([("a", "1", WORKING), ("a", "2", WORKING)], "a", None),
        ([("a", "1", WORKING), ("a", "2", WORKING)], "b", "1"),
        ([("a", "1", WORKING), ("b", "2", WORKING)], "c", None),
        ([("a", "1", WORKING), ("a", "2", WORKING), ("b", "3", CONNECTED)], "b", None),
        ([("a", "1", WORKING), ("a", "2", WORKING), ("a", "3", WORKING), ("b", "4", CONNECTED)], "b", "1"),
        ([], "a", None),
    ],
)
def test_who_leaves_for_a_newcomer(
    members: list[tuple[str, str, EvictionRank]], newcomer: str, leaves: str | None
) -> None:
    assert places(*members).choose_victim(newcomer) == leaves


@given(st.lists(hosts, max_size=200))
def test_a_host_alone_always_gets_a_place(flood: list[str]) -> None:
    """Ten places, others that come again and again and work, and one more host."""
    open_places, taken = places(), 0
    for number, host in enumerate(["a", "a", *flood]):
        leaves = open_places.choose_victim(host) if taken == 10 else None
        if taken == 10 and leaves is None:
            continue
        if leaves is not None:
            open_places.remove(leaves[0], leaves)
            taken -= 1
        open_places.add(host, f"{host}{number}")
        open_places.set_rank(host, f"{host}{number}", EvictionRank.WORKING)
        taken += 1
    if taken == 10:
        assert open_places.choose_victim("stranger") is not None
