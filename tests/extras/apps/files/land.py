"""A land register, whose parameters and tables have every kind of column."""

from pychain.apps import Address, Application, Record, Table, Transaction, action, require


class Parcel(Record):
    name: str
    area: int
    owner: Address | None
    corners: tuple[int, ...]


def share(area: int, parts: int) -> int:
    return area // parts


class Land(Application):
    name = "land"
    parcels: Table[tuple[str, int], Parcel]
    notes: Table[str, str]
    visits: Table[str, int]

    @action
    def register(self, tx: Transaction, district: str, number: int, parcel: Parcel, replaces: bool = False) -> None:
        """Adds a parcel."""
        require(replaces or (district, number) not in self.parcels, "the parcel exists")
        self.parcels[district, number] = parcel

    @action
    def note(self, tx: Transaction, key: str, value: str) -> None:
        self.notes[key] = value

    @action
    def visit(self, tx: Transaction, name: str, parts: int = 1) -> None:
        require(name, "the name is empty")
        self.visits[name] = self.visits.get(name, 0) + share(1, parts)
