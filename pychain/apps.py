"""Applications: tables, actions and views in one Python file, which every node computes from the chain."""

from typing import TYPE_CHECKING

from pychain.base.lazy_exports import lazy_exports

if TYPE_CHECKING:
    from pychain.extras.apps.authoring import Address as Address
    from pychain.extras.apps.authoring import Application as Application
    from pychain.extras.apps.authoring import Record as Record
    from pychain.extras.apps.authoring import Transaction as Transaction
    from pychain.extras.apps.authoring import action as action
    from pychain.extras.apps.authoring import on_payment as on_payment
    from pychain.extras.apps.authoring import replace as replace
    from pychain.extras.apps.authoring import require as require
    from pychain.extras.apps.authoring import view as view
    from pychain.extras.apps.table import Table as Table
else:
    __getattr__, __dir__ = lazy_exports(__name__)
