"""The second version of a register. It adds a rule, a field and an action, and renames a parameter."""

from pychain.apps import Address, Application, Record, Table, Transaction, action, replace, require, view


class Item(Record):
    owner: Address
    note: str = "none"


class Registry(Application):
    name = "registry"
    items: Table[str, Item]

    @action
    def claim(self, tx: Transaction, name: str) -> None:
        require(len(name) <= 10, "the name is too long")
        require(name not in self.items, "this item already has an owner")
        self.items[name] = Item(tx.sender)

    @action
    def annotate(self, tx: Transaction, name: str, note: str) -> str:
        old = self.items[name]
        self.items[name] = replace(old, note=note)
        return old.note

    @view
    def show(self, name: str) -> Item | None:
        return self.items.get(name)
