"""Peers cannot flood the log."""

from __future__ import annotations

import pytest

from pychain.base.time import NS
from pychain.daemon.reporting.event_log import EventLog, logged_kinds
from pychain.node.events import Notice, PeerDown, Published, TransferAccepted, TransferDropped


def test_flood_of_peer_events_logs_a_bounded_number_of_lines(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("INFO", "pychain")
    now = 0
    log = EventLog(lambda: now)
    for number in range(60_000):  # a thousand a second for a minute
        now += NS // 1000
        log.log(PeerDown(number, "/ip4/192.0.2.1/tcp/1", "timed out"))
    log.log(Notice("info", "our own lines have no budget"))
    lines = [record.getMessage() for record in caplog.records]
    assert 100 < len(lines) < 200
    assert lines[-1] == "our own lines have no budget"
    suppressed = sum(int(line.split()[0]) for line in lines if "suppressed" in line)
    assert 57_000 < suppressed < 60_000


def test_flood_of_a_subprotocol_is_bounded_and_hides_no_line_about_peers(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("INFO", "pychain")
    log = EventLog(lambda: 0)
    for _ in range(1_000):
        log.log(Published("chat", b"1"))
    log.log(PeerDown(1, "/ip4/192.0.2.1/tcp/1", "timed out"))
    assert len(caplog.records) == 101
    assert "timed out" in caplog.messages[-1]


def test_slow_peer_events_are_all_logged(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("INFO", "pychain")
    now = 0
    log = EventLog(lambda: now)
    for number in range(500):
        now += 2 * NS
        log.log(PeerDown(number, "/ip4/192.0.2.1/tcp/1", "timed out"))
    assert len(caplog.records) == 500


def test_transfers_are_logged_only_at_the_debug_level(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("DEBUG", "pychain")
    when_debugging = set(logged_kinds())
    caplog.set_level("INFO", "pychain")
    assert when_debugging - set(logged_kinds()) == {TransferAccepted, TransferDropped}
    assert {Notice, PeerDown} <= set(logged_kinds())
