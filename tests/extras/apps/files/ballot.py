"""A ballot in which the owner of a poll admits the voters."""

from pychain.apps import Address, Application, Record, Table, Transaction, action, require, view


class Poll(Record):
    owner: Address
    options: tuple[str, ...]


class Ballot(Application):
    name = "ballot"
    polls: Table[str, Poll]
    may_vote: Table[tuple[str, Address], bool]
    counts: Table[tuple[str, str], int]

    @action
    def open(self, tx: Transaction, poll: str, options: tuple[str, ...]) -> None:
        require(poll not in self.polls, "this poll already exists")
        self.polls[poll] = Poll(owner=tx.sender, options=options)

    @action
    def admit(self, tx: Transaction, poll: str, voter: Address) -> None:
        require(poll in self.polls and self.polls[poll].owner == tx.sender, "this is not your poll")
        self.may_vote.setdefault((poll, voter), True)

    @action
    def vote(self, tx: Transaction, poll: str, option: str) -> None:
        require(self.may_vote.get((poll, tx.sender)), "you have no vote in this poll")
        require(option in self.polls[poll].options, "there is no such option")
        self.may_vote[poll, tx.sender] = False
        self.counts[poll, option] = self.counts.get((poll, option), 0) + 1

    @view
    def result(self, poll: str) -> dict[str, int]:
        return {option: count for (_, option), count in self.counts.items(poll)}
