"""A shop that credits deposits to the order in their memo."""

from pychain.apps import Application, Table, Transaction, on_payment

SHOP_ADDRESS = "dpyc1pyysjzgfpyysjzgfpyysjzgfpyysjzgfpyysjzgfpyysjzgfpyys8v4xs9"


class Shop(Application):
    name = "shop"
    paid: Table[str, int]

    @on_payment
    def credit(self, tx: Transaction) -> None:
        if tx.recipient == SHOP_ADDRESS:
            self.paid[tx.text] = self.paid.get(tx.text, 0) + tx.amount
