"""Invariants once the faults of a run have ended: all nodes run, agree, and have the accounts of their chain."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from pychain.consensus.specification.rules import BrokenRuleError
from pychain.ledger.store import WritableStore
from pychain.node.queries import Queries
from pychain.sim.checkers.oracle import Oracle, describe_rule, short_hash
from pychain.sim.host import Host


def check(hosts: Sequence[Host]) -> list[str]:
    """Returns a message for each violation of: all hosts are running, agree on the tip, and have correct balances."""
    running = [host for host in hosts if host.is_running]
    return [*check_running(hosts), *convergence(running), *check_supply(running)]


def check_running(hosts: Sequence[Host]) -> list[str]:
    """Returns a message for each host that is not running."""
    return [f"{host.name} does not run: {host.fault or 'stopped'}" for host in hosts if not host.is_running]


def convergence(hosts: Sequence[Host]) -> list[str]:
    """Returns a message if the hosts have different tips, and otherwise an empty list."""
    tips: dict[bytes, list[str]] = {}
    for host in hosts:
        tips.setdefault(host.node.queries.tip.hash, []).append(host.name)
    if len(tips) <= 1:
        return []
    sides = "; ".join(f"{short_hash(tip)} on {', '.join(names)}" for tip, names in tips.items())
    return [f"{len(tips)} tips: {sides}"]


def check_supply(hosts: Sequence[Host]) -> list[str]:
    """Returns a message per host whose chain is invalid, or whose accounts do not match its chain or the supply."""
    oracle = Oracle(hosts[0].node.queries.rulebook) if hosts else None
    return [f"{host.name}: {line}" for host in hosts for line in audit_accounts(host.node.queries, host.store, oracle)]


def audit_accounts(queries: Queries, store: WritableStore, oracle: Oracle | None = None) -> Iterator[str]:
    """Revalidate a node's chain from genesis, and yield a message for the first problem found.

    The chain must be valid, every account must match it, and the balances plus immature rewards must equal the supply.

    oracle: an existing oracle, to avoid validating blocks again.
    """
    oracle = oracle or Oracle(queries.rulebook)
    tip = oracle.genesis
    for height in range(1, queries.tip.height + 1):
        entry = queries.at(height)
        raw = None if entry is None else store.body(entry.hash)
        if raw is None:
            yield f"block {height} of the chain is missing"
            return
        try:
            tip = oracle.judge(raw)
            if tip.fault is not None:
                raise tip.fault
        except BrokenRuleError as broken:
            yield f"block {height} of the chain is invalid: {broken.code}: {describe_rule(broken)}"
            return
    state, held = oracle.state(tip), 0
    keys = dict.fromkeys(state.accounts)
    for rows in store.scan_accounts():
        held += sum([account.balance for account in rows.values()])
        keys.update(dict.fromkeys(rows))
    for key in keys:
        account, due = queries.account(key), state.account(key)
        if (account.balance, account.sequence) != due:
            yield f"account {key.hex()} is {account}, but by its chain it has {due.balance} and sequence {due.sequence}"
            return
    if held != oracle.supply(tip):
        yield f"accounts hold {held} base units at height {tip.height}, but the supply is {oracle.supply(tip)}"
