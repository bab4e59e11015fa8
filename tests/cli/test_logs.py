"""`pychain logs` shows as many lines as were asked for, or says where the others are."""

import tracemalloc

import pytest

from pychain.cli import logs
from pychain.cli.logs import Tail
from tests.cli.run import Shell


@pytest.fixture
def log(tmp_path):
    return tmp_path / "node.log"


@pytest.mark.parametrize("chunk_bytes", [1, 2, 5, 100])
def test_tail_returns_the_last_complete_lines(log, monkeypatch, chunk_bytes):
    monkeypatch.setattr(logs, "CHUNK_BYTES", chunk_bytes)
    lines = ["first", "", "a longer line", "x"]
    log.write_text("\n".join([*lines, "unfinished"]))

    for count in (0, 1, 2, 3, 4, 5, 10**30):
        assert Tail(log, count).read() == lines[max(0, len(lines) - count) :]


def test_tail_reads_as_much_of_a_large_log_as_it_needs(log):
    log.write_text(("x" * 5_000 + "\n") * 1_000)

    assert len(Tail(log, 900).read()) == 900

    tracemalloc.start()
    try:
        Tail(log, 2).read()
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes < log.stat().st_size / 2


def test_tail_follows_a_rotated_log_from_its_first_line(log):
    log.write_text("a long line of the old file\n")
    tail = Tail(log, 0)
    assert tail.read() == []

    log.write_text("one\ntwo\n")

    assert tail.read() == ["one", "two"]


def test_logs_names_the_rotated_file_if_lines_are_missing(log, capsys):
    shell = Shell(capsys, "--datadir", str(log.parent))
    log.write_text("one\ntwo\n")
    shell.ok("logs", "-n", "3")

    log.with_name("node.log.1").write_text("zero\n")

    assert "node.log.1" in shell("logs", "-n", "3").err
    shell.ok("logs", "-n", "2")
    shell.ok("logs", "-n", "3", "--json")
