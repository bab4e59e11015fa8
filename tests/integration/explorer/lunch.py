"""The manual's application for a class, with further actions for the explorer's tests."""

from collections import Counter

from pychain.apps import Address, Application, Table, Transaction, action, view


class Lunch(Application):
    name = "lunch"
    answers: Table[Address, str]

    @action
    def choose(self, tx: Transaction, dish: str) -> None:
        """What shall we eat on Friday?"""
        self.answers[tx.sender] = dish

    @action
    def order(self, tx: Transaction, guest: Address, dish: str = "") -> None:
        """Answer for somebody else."""
        self.answers[guest] = dish

    @view
    def result(self) -> dict[str, int]:
        return dict(Counter(dish for _, dish in self.answers.items()))

    @view
    def sample(self, dishes: int, salads: int = 1) -> dict[str, int]:
        """Which of these dishes do we like?"""
        return {f"Dish {n}{' with a green salad' * salads * (n % 4 == 0)}": n % 7 for n in range(dishes)}
