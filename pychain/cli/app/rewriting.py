"""Finds out what `pychain app publish --rewrite` does to the calls that are mined already.

It executes the old files only if the node runs them anyway, because `--rewrite` is also how an administrator gets rid
of code that a thief of the network key has published.
"""

from __future__ import annotations

import asyncio
from itertools import islice
from typing import NamedTuple

from pychain.apps.calls import call_prefix
from pychain.apps.version_lists import VersionList
from pychain.base.errors import PychainError
from pychain.chain.block import decode_block
from pychain.chain.transaction import Transfer
from pychain.cli.app.diff import read_running_list, replay
from pychain.cli.context import Context
from pychain.cli.output import progress
from pychain.daemon.apps.comparison import Differences
from pychain.daemon.chain_files.exporting import open_chain


class Effect(NamedTuple):
    """The sentences for the administrator, and the number of calls that change their result, if that is known."""

    text: str
    changed_calls: int | None = None


def assess_rewrite(context: Context, name: str, new: VersionList) -> Effect:
    """Compare a new list with the one that the node runs. A failure is only reported, so that repairs stay possible."""
    try:
        if name not in [app["name"] for app in context.query_node(lambda node: node.call("listapps"))]:
            return _count_affected(context, name, max(new.files), f"this node does not run {name}")
        return _describe(asyncio.run(replay(context, read_running_list(context, name), new)))
    except (PychainError, OSError) as error:
        return _count_affected(context, name, max(new.files), str(error))


def _describe(found: Differences) -> Effect:
    count = sum(each.count for each in found.calls) + found.other_results
    lost = sum(each.count for each in found.calls if each.before == "done")
    rows = sum(table.added + table.removed + table.changed for table in found.tables.values())
    text = f"{_count(count, 'call')} {'changes its' if count == 1 else 'change their'} result"
    if lost:
        text += f", and {lost:,} of them {'is' if lost == 1 else 'are'} no longer done"
    text += f". {_count(rows, 'row')} of the tables {'differs' if rows == 1 else 'differ'}."
    if found.error is None:
        return Effect(text, count)
    return Effect(f"Up to block {found.height:,}, {text} The comparison ends there, because {found.error}")


def _count_affected(context: Context, name: str, height: int, obstacle: str) -> Effect:
    """Count the calls from a height on without executing anything, because `obstacle` prevents a comparison."""
    prefix = call_prefix(name)
    try:
        with progress("counting", "blocks") as bar, open_chain(context.settings, bar) as (_, blocks):
            mined = (each for raw in islice(blocks, height - 1, None) for each in decode_block(raw).transactions)
            count = sum(isinstance(each, Transfer) and each.memo.startswith(prefix) for each in mined)
    except (PychainError, OSError) as error:
        return Effect(f"The calls from block {height:,} on may change their result. They cannot be counted: {error}")
    if not count:
        return Effect("0 calls change their result.", 0)
    return Effect(f"Up to {_count(count, 'call')} may get another result. Nothing was compared, because {obstacle}.")


def _count(number: int, noun: str) -> str:
    return f"{number:,} {noun}{'' if number == 1 else 's'}"
