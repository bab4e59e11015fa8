"""Keeps a late answer from counting for the next question.

A call names only its action, and gets the version of the block that mines it. So a new question must be a new action.
"""

from pychain.base.errors import PychainError
from pychain.cli.output import warn
from pychain.extras.apps.jobs import Description
from pychain.extras.apps.values import Schema


def refuse_new_question_of_old_action(path: str, description: Description) -> None:
    """Raises PychainError if the last version has a new table, and an earlier action under another docstring.

    Each action is compared with the last version that had it. The pages also show the docstrings of the class and of
    the views as questions, so these count for the actions of that version, unless one of them is gone.

    Without a new table, an action's new docstring is only a warning, because the earlier answers visibly stay.
    """
    *earlier, (new, new_docstring) = zip(description.schemas, description.docstrings, strict=True)
    for name in new["actions"]:
        having = [(schemas, docstring) for schemas, docstring in earlier if name in schemas["actions"]]
        if not having:
            continue
        old, old_docstring = having[-1]
        tables = [table for table in new["tables"] if table not in old["tables"]]
        changed = [name] if _has_other_docstring(old["actions"][name], new["actions"][name]) else []
        if old["actions"].keys() <= new["actions"].keys():
            views = [view for view in new["views"] if view in old["views"]]
            changed += [view for view in views if _has_other_docstring(old["views"][view], new["views"][view])]
            changed += ["the class"] if new_docstring != old_docstring else []
        if tables and changed:
            raise PychainError(
                f"{path} changes the docstring of {changed[0]} and adds the table {tables[0]}, so a late answer to an "
                "earlier question could count for a new one. If it asks a new question, give the action that answers "
                "it a new name. If each action means what it meant before, add --same-questions"
            )
        if name in changed:
            warn(f"{name} has a new docstring, but earlier answers still count. Rename it for a new question")


def _has_other_docstring(old: Schema, new: Schema) -> bool:
    return old.get("description") != new.get("description")
