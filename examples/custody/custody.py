"""A chain of custody: only an item's holder can hand it over, and the receiver must accept it."""

from pychain.apps import Address, Application, Record, Table, Transaction, action, replace, require, view


class Item(Record):
    holder: Address
    handovers: int = 0
    offered_to: Address | None = None


class Entry(Record):
    holder: Address
    height: int
    note: str


class Custody(Application):
    name = "custody"
    items: Table[str, Item]
    entries: Table[tuple[str, int], Entry]

    @action
    def register(self, tx: Transaction, item: str, note: str = "") -> None:
        """Makes the sender the first holder of a new item."""
        require(item not in self.items, "this item is already registered")
        self.record_holder(tx, item, 0, note)

    @action
    def offer(self, tx: Transaction, item: str, to: Address) -> None:
        """Offers an item to its next holder. An offer to oneself withdraws the previous offer."""
        require(item in self.items and self.items[item].holder == tx.sender, "you do not hold this item")
        self.items[item] = replace(self.items[item], offered_to=None if to == tx.sender else to)

    @action
    def accept(self, tx: Transaction, item: str, note: str = "") -> None:
        """Accepts an item that was offered to the sender. The note can describe its condition."""
        require(item in self.items and self.items[item].offered_to == tx.sender, "this item is not offered to you")
        self.record_holder(tx, item, self.items[item].handovers + 1, note)

    @view
    def history(self, item: str) -> list[Entry]:
        """Returns all holders of an item, oldest first."""
        return [entry for _, entry in self.entries.items(item)]

    def record_holder(self, tx: Transaction, item: str, handovers: int, note: str) -> None:
        self.items[item] = Item(holder=tx.sender, handovers=handovers)
        self.entries[item, handovers] = Entry(holder=tx.sender, height=tx.height, note=note)
