"""The working directory at the time when pychain was first imported. The root package imports this module for that.

A program may change its directory before it starts a child, which must still import nothing from the first one.
"""

import os

try:
    FIRST_WORKING_DIRECTORY = os.getcwd()
except OSError:  # the directory is deleted
    FIRST_WORKING_DIRECTORY = os.devnull
