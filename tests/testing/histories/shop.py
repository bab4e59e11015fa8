"""Starts `service.py`, and states its promises."""

import sqlite3
import sys
from contextlib import closing
from pathlib import Path

from pychain.testing import History
from pychain.testing.histories.bounds import Fault

SCHEMA = """
CREATE TABLE progress AS SELECT 0 AS height;
CREATE TABLE deposits (txid, amount);
CREATE TABLE orders (id INTEGER PRIMARY KEY, address, amount, raw, is_paid DEFAULT 0);
CREATE INDEX by_raw ON orders (raw);
"""


def all_but(*faults):
    """Returns the argument `without` that leaves only these faults."""
    return [fault.value for fault in Fault if fault not in faults]


class Shop:
    def __init__(self, node, folder, bug=""):
        self.node = node
        self.account, self.hot, self.ann = node.wallet("shop"), node.wallet(1), node.wallet("ann")
        self._path = folder / "shop.db"
        with closing(sqlite3.connect(self._path)) as database:
            database.executescript(SCHEMA)
        command = [sys.executable, Path(__file__).with_name("service.py"), self._path, self.account.address, bug]
        self.program = node.start_program(command, env={"no_proxy": "127.0.0.1"})

    def query(self, statement, *values):
        with closing(sqlite3.connect(self._path, timeout=30)) as database, database:
            database.execute("PRAGMA synchronous = OFF")
            return database.execute(statement, values).fetchall()

    def make_history(self, *other_programs, **bounds):
        history = History(self.node, self.program, *other_programs, watch=[self.account], confirmations=3, **bounds)
        amounts = []

        @history.action
        def withdraw(draw):
            amounts.append(draw.randint(1, 9_999))
            self.query("INSERT INTO orders VALUES (?, ?, ?, NULL, 0)", len(amounts) - 1, self.ann.address, amounts[-1])
            return amounts[-1]

        @history.always
        def no_deposit_is_credited_early():
            ((credit,),) = self.query("SELECT total(amount) FROM deposits")
            assert credit <= history.received(self.account, confirmations=3)

        @history.eventually
        def books_match_the_chain():
            deposits = [(each.txid, each.amount) for each in history.transfers(to=self.account)]
            assert self.query("SELECT * FROM deposits") == deposits
            assert [each.amount for each in history.transfers(sender=self.hot)] == amounts

        return history
