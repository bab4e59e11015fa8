"""A ballot: the owner of a poll admits the voters, and each of them votes once."""

from pychain.apps import Address, Application, Record, Table, Transaction, action, require, view


class Poll(Record):
    owner: Address
    options: tuple[str, ...]


class Ballot(Application):
    """Everyone whom the organiser adds to a poll has one vote. It is not secret: the others can see how you vote."""

    name = "ballot"
    polls: Table[str, Poll]
    may_vote: Table[tuple[str, Address], bool]
    counts: Table[tuple[str, str], int]

    @action
    def vote(self, tx: Transaction, poll: str, option: str) -> None:
        """Vote for one option of a poll. You cannot change your vote.

        If you have to type them, copy the poll's name and your option from the list "Polls".
        """
        require(self.may_vote.get((poll, tx.sender)), "you have no vote in this poll")
        require(option in self.polls[poll].options, "there is no such option")
        self.may_vote[poll, tx.sender] = False
        self.counts[poll, option] = self.counts.get((poll, option), 0) + 1

    @action
    def open(self, tx: Transaction, poll: str, options: tuple[str, ...]) -> None:
        """For the organiser: starts a poll with a name and the options to choose from."""
        require(poll not in self.polls, "this poll already exists")
        self.polls[poll] = Poll(owner=tx.sender, options=options)

    @action
    def admit(self, tx: Transaction, poll: str, voter: Address) -> None:
        """For the organiser: adds one person to your poll as a voter. Adding them again gives no second vote."""
        require(poll in self.polls and self.polls[poll].owner == tx.sender, "this is not your poll")
        self.may_vote.setdefault((poll, voter), True)

    @view
    def result(self, poll: str) -> dict[str, int]:
        """The number of votes for each option that has any. In the list "May vote", "no" means: has voted already."""
        return {option: count for (_, option), count in self.counts.items(poll)}
