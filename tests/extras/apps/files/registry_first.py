"""The first version of a register."""

from pychain.apps import Address, Application, Record, Table, Transaction, action, require, view


class Item(Record):
    owner: Address


class Registry(Application):
    name = "registry"
    items: Table[str, Item]

    @action
    def claim(self, tx: Transaction, item: str) -> None:
        require(item not in self.items, "this item already has an owner")
        self.items[item] = Item(tx.sender)

    @view
    def show(self, name: str) -> Item | None:
        return self.items.get(name)
