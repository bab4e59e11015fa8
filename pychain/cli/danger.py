"""Marks the warnings that stop a script."""


class Danger(str):
    """A warning that going on can lose coins. Without a terminal, `confirm` fails for it unless --yes was given.

    Any other warning is a plain string. It never stops a script, which must be able to pay after an unrelated mishap.
    """

    __slots__ = ()
