"""Keeps a late answer from counting for the next question.

A call names only its action, and gets the version of the block that mines it. So a new question must be a new action.
"""

from pychain.base.errors import PychainError
from pychain.extras.apps.jobs import Description


def refuse_new_question_of_old_action(path: str, description: Description) -> None:
    """Raises PychainError if the last version has a new table, and an earlier action under another docstring.

    Each action is compared with the last version that had it. The class's docstring counts for the actions of that
    version, unless one of them is gone.
    """
    *earlier, (new, new_docstring) = zip(description.schemas, description.docstrings, strict=True)
    for name, action in new["actions"].items():
        having = [(schemas, docstring) for schemas, docstring in earlier if name in schemas["actions"]]
        if not having:
            continue
        old, old_docstring = having[-1]
        if action.get("description") != old["actions"][name].get("description"):
            subject, remedy = f"the action {name}", "give the action a new name"
        elif new_docstring != old_docstring and old["actions"].keys() <= new["actions"].keys():
            subject, remedy = "the class", "give the action that answers it a new name"
        else:
            continue
        if tables := [table for table in new["tables"] if table not in old["tables"]]:
            raise PychainError(
                f"{path} changes the docstring of {subject} and adds the table {tables[0]}, so a late answer to an "
                f"earlier question could count for a new one. If it asks a new question, {remedy}. Otherwise, change "
                "the docstring in a later version"
            )
