"""Fault schedules as commands: in both runtimes, compared, and recorded."""

from pathlib import Path

import pytest

from tests.cli.run import EXIT_USAGE, Shell

SHORT_SCHEDULE = """
nodes = 2
blocks = "200ms"
transfers = 5
[[at]]
time = "500ms"
partition = [[0]]
[[at]]
time = "1s"
heal = true
[[at]]
time = "1500ms"
stop = true
"""


@pytest.fixture
def shell(capsys: pytest.CaptureFixture[str]) -> Shell:
    return Shell(capsys)


@pytest.fixture
def schedule_file(tmp_path: Path) -> str:
    path = tmp_path / "short.toml"
    path.write_text(SHORT_SCHEDULE)
    return str(path)


def test_sim_compare_finds_no_difference_between_runtimes(shell: Shell, schedule_file: str) -> None:
    differences = shell.ok("sim", "compare", schedule_file, "--seeds", "1", "--json").json
    assert {each["figure"]: each["differs"] for each in differences} == dict.fromkeys(
        ("mined", "stale", "reorganisations", "deepest", "lost", "failures"), False
    )


def test_sim_record_writes_a_page_for_a_schedule(shell: Shell, schedule_file: str, tmp_path: Path) -> None:
    page = tmp_path / "short.html"
    assert "supply           exact" in shell.ok("sim", "record", schedule_file, str(page)).out
    assert '["link",' in page.read_text("utf-8")
    assert "only from its file" in shell.fails(EXIT_USAGE, "sim", "record", schedule_file, str(page), "--nodes", "3")
    assert "no such directory" in shell.fails(
        EXIT_USAGE, "sim", "record", schedule_file, str(tmp_path / "none" / "page.html")
    )


def test_sim_record_replaces_the_page_also_after_a_failed_run(shell: Shell, tmp_path: Path) -> None:
    page, schedule = tmp_path / "split.html", tmp_path / "split.toml"
    page.write_text("an earlier run")
    schedule.write_text(
        SHORT_SCHEDULE.replace("heal = true", "partition = [[1]]") + '[expect]\nconverged_within = "1s"\n'
    )
    assert shell("sim", "record", str(schedule), str(page)).code == 1
    assert '"title":"split (failed)"' in page.read_text("utf-8")
