# For type checkers only, which cannot follow the aliases of pychain/moved.py. The code is in pychain.testing.netview.
