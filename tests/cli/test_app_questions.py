"""`app publish` refuses a new question under an old action, because a late answer would count for it."""

from contextlib import ExitStack

import pytest

from tests.cli.run import EXIT_FAILURE
from tests.cli.test_app_publish import Office, mine


def version(action="choose", question="Lunch?", tables=("lunch",), about="Polls.", result="The votes."):
    declared = "".join(f"    {table}: Table[Address, str]\n" for table in tables)
    return f'''from pychain.apps import Address, Application, Table, Transaction, action, view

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

    @view
    def result(self) -> int:
        """{result}"""
        return 0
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
    for place in ("question", "about", "result"):
        refused = office.publish(version(tables=two, **{place: "Drink?"}))
        assert (refused.code, "a new name" in refused.out + refused.err) == (EXIT_FAILURE, True)

    assert office.publish(version("choose_drink", "Drink?", two, about="Drinks.")).code == 0
    mine(office.admin, blocks=2)
    assert office.publish(version("choose", "Dessert?", three, about="Drinks.")).code == EXIT_FAILURE


@pytest.mark.wide
def test_version_that_only_explains_its_question_needs_the_option_for_a_new_table(office):
    explained = office.publish(version(question="Lunch today?"))
    assert (explained.code, "earlier answers still count" in explained.out + explained.err) == (0, True)
    mine(office.admin, blocks=2)
    assert office.publish(version(question="Our lunch?", tables=("notes", "lunch")), "--same-questions").code == 0
