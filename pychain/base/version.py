"""The version of the package and of the distribution.

It is a constant, because asking the installation for it would double the start time.
"""

__version__ = "0.21.0"
