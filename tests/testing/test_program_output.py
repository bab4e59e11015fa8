"""A program's whole output can be read, by its test and after a failure."""

import gc
import re
import sys
import tempfile
from pathlib import Path

import pytest

from pychain.testing import WaitError, network
from pychain.testing.current_test import CURRENT_TEST
from tests.testing.runtimes import run_pytest


@pytest.fixture
def node():
    with network(1, world="virtual") as net:
        yield net[0]


def test_output_has_all_starts_although_a_script_reopens_its_standard_error(node):
    program = node.start_program(["sh", "-c", "echo first; echo second > /dev/stderr; printf 'Zo\\303\\253\\n'"])
    program.wait()
    program.restart()
    program.wait()

    assert program.output == 2 * "first\nsecond\nZoë\n"


def test_output_is_whole_beyond_a_pipes_size_and_after_the_networks_end():
    with network(1, world="virtual") as net:
        program = net[0].start_program(["seq", 300_000])
        program.wait()

    assert program.output.split() == [*map(str, range(1, 300_001))]


def test_wait_output_returns_each_line_once_and_only_when_it_is_complete(node, tmp_path):
    script = "echo port 1; printf 'port 8'; until [ -e go ]; do sleep 0.01; done; echo 080; sleep 600"
    program = node.start_program(["sh", "-c", script], cwd=tmp_path)
    assert program.wait_output("port") == "port 1"
    node.wait(lambda: program.output.endswith("port 8"))

    with pytest.raises(WaitError, match="'port' in the output"):
        program.wait_output("port", timeout=0.05)
    (tmp_path / "go").touch()
    assert program.wait_output("port") == "port 8080"


def test_wait_output_fails_at_once_when_the_program_has_ended(node):
    program = node.start_program(["printf", "no line break"])

    assert program.wait_output("break") == "no line break"
    with pytest.raises(AssertionError, match="is not running, and has not printed 'ready'"):
        program.wait_output("ready", timeout=600)


def test_output_of_a_passed_test_leaves_no_file(tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    monkeypatch.setattr(CURRENT_TEST, "find_kept_folder", lambda: None)
    with network(1, world="virtual") as net:
        net[0].start_program(["seq", 100]).wait()
        assert [*tmp_path.glob("*.log")]

    del net
    gc.collect()

    assert not [*tmp_path.glob("*.log")]


def test_report_names_a_file_with_the_message_that_precedes_a_long_stack_trace(tmp_path):
    source = "print('DB_URL is', 'not set'); print('\\tat a frame\\n' * 200); exit(1)"
    (tmp_path / "service.py").write_text(source)
    test = f"def test_it(pychain_node):\n    pychain_node.start_program([{sys.executable!r}, 'service.py']).wait()"
    (tmp_path / "test_it.py").write_text(test)

    output = run_pytest(tmp_path, "-q", "--pychain-world=virtual", f"--basetemp={tmp_path / 'kept'}").stdout

    path = Path(re.search(r"its whole output is in (.*)", output)[1])
    assert path.parent == tmp_path / "kept"
    assert path.read_text().startswith("DB_URL is not set\n")
