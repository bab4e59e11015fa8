"""`python -m pychain`: the same as the `pychain` command."""

import sys

import pychain

if __name__ == "__main__":
    # Where an editable installation is an import hook, as on a disk without symlinks, Python mistakes a clone in the
    # working directory for an empty package. Import the package again without that directory.
    if pychain.__file__ is None:
        del sys.path[0]
        del sys.modules["pychain"]

    from pychain.cli import begin

    begin()
