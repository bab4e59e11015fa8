"""`python -m pychain`: the same as the `pychain` command."""

import sys

import pychain

if __name__ == "__main__":
    # After `pip install -e`, Python mistakes a folder `pychain` in the working directory, such as the clone, for an
    # empty package. Import the package again without that directory, as the `pychain` command does.
    if pychain.__file__ is None:
        del sys.path[0]
        del sys.modules["pychain"]

    from pychain.cli import begin

    begin()
