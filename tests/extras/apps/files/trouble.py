"""An application that keeps notes, and makes every mistake on request."""

import os
import queue

from pychain.apps import Application, Table, Transaction, action, on_payment, require, view


def misbehave(how: str) -> None:
    require(how != "refuse", "refused on request")
    if how == "loop":
        while True:
            pass
    elif how == "power":
        print(2**10 ** len("0123456789") > 0)
    elif how == "native":
        print(sum(range(10**15)))
    elif how == "block":
        queue.SimpleQueue().get()
    elif how == "exit":
        os._exit(7)
    elif how == "memory":
        print(len(bytearray(2**32)))
    elif how == "import":
        __import__("a_module_that_is_not_installed")
    elif how == "raise":
        raise ValueError("raised on request")
    print("behaved as", how)


class Trouble(Application):
    name = "trouble"
    notes: Table[int, str]

    @action
    def note(self, tx: Transaction, number: int, text: str | None) -> int:
        if text is None:
            del self.notes[number]
        else:
            self.notes[number] = text
        return len(self.notes)

    @action
    def act(self, tx: Transaction, how: str) -> None:
        misbehave(how)

    @on_payment
    def paid(self, tx: Transaction) -> None:
        require(tx.amount != 13, "an unlucky amount")

    @view
    def show(self, how: str) -> int:
        misbehave(how)
        return hash(how)

    @view
    def join(self, name: str, view: tuple[int, ...] = ()) -> str:
        return name + "".join(self.notes[number] for number in view)
