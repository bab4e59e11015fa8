"""`app publish` refuses a new question under an old action, because a late answer would count for it."""

from contextlib import ExitStack

import pytest

from tests.cli.run import EXIT_FAILURE
from tests.cli.test_app_publish import Office, mine


def version(action="choose", question="Lunch?", tables=("lunch",), about="Polls."):
    declared = "".join(f"    {table}: Table[Address, str]\n" for table in tables)
    return f'''from pychain.apps import Address, Application, Table, Transaction, action

class Registry(Application):
    """{about}"""
    name = "registry"
{declared}
    @action
    def {action}(self, tx: Transaction, dish: str) -> None:
        """{question}"""
        self.{tables[-1]}[tx.sender] = dish

    @action
    def remark(self, tx: Transaction) -> None:
        pass
'''


@pytest.fixture
def office(capsys, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with ExitStack() as stack:
        office = Office(capsys, stack)
        assert office.publish(version()).code == 0
        yield office


def test_new_question_needs_an_action_that_no_earlier_question_had(office):
    two, three = ("lunch", "drink"), ("lunch", "drink", "dessert")
    for text in (version(question="Drink?", tables=two), version(about="Drink?", tables=two)):
        refused = office.publish(text)
        assert (refused.code, "a new name" in refused.out + refused.err) == (EXIT_FAILURE, True)

    assert office.publish(version("choose_drink", "Drink?", two, about="Drinks.")).code == 0
    mine(office.admin, blocks=2)
    assert office.publish(version("choose", "Dessert?", three, about="Drinks.")).code == EXIT_FAILURE


@pytest.mark.wide
def test_docstring_and_tables_may_change_in_versions_of_their_own(office):
    for text in (version(tables=("notes", "lunch")), version(question="Lunch today?", tables=("notes", "lunch"))):
        assert office.publish(text).code == 0
        mine(office.admin, blocks=2)
