"""`devnet` and `wallet` import only the command that runs, and still know all of their commands."""

import subprocess
import sys

import click
import pytest

from pychain.cli import devnet, wallet

PROGRAM = """
import sys
from pychain.cli.main import run

run(sys.argv[1:])
print(*sys.modules)
"""


def run_cold(line):
    """Returns what a new interpreter prints for this command line, followed by the modules that it has loaded."""
    done = subprocess.run([sys.executable, "-c", PROGRAM, *line.split()], capture_output=True, text=True, check=True)
    return done.stderr + done.stdout


@pytest.mark.parametrize("group", [devnet.command, wallet.command], ids=["devnet", "wallet"])
def test_each_listed_name_loads_the_command_of_that_name(group):
    context = click.Context(group)
    names = group.list_commands(context)
    assert [group.get_command(context, name).name for name in names] == names


@pytest.mark.wide
@pytest.mark.parametrize(
    ("line", "needed", "others"),
    [
        ("wallet balance", "wallet.accounts", ["wallet.backup", "wallet.paying", "wallet.shared"]),
        ("devnet ps", "devnet.life", ["devnet.faults", "devnet.load", "devnet.start"]),
    ],
)
def test_command_loads_no_module_of_other_commands(line, needed, others):
    words = run_cold(line).split()
    assert [name for name in (needed, *others) if f"pychain.cli.{name}" in words] == [needed]


@pytest.mark.wide
@pytest.mark.parametrize(("line", "meant"), [("wallet balanse", "balance"), ("devnet partiton", "partition")])
def test_typo_suggests_a_command_that_was_not_loaded(line, meant):
    assert f"did you mean {meant}?" in run_cold(line)
