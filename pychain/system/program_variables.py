"""The variables with which `pychain.testing` keeps a program under test from outliving its test.

They are no settings, and so their names do not begin with PYCHAIN_.
"""

MARK_PREFIX = "STARTED_BY_PYCHAIN_"
"""Begins the name of the variable that marks the processes of one program."""
DATA_HOME_VARIABLE = "DATA_HOME_OF_PYCHAIN_TEST"
"""Names the folder that replaces the user's, in which default data directories and the default devnet are.
XDG_DATA_HOME would also take away the files of other tools, such as the Pythons of uv."""
