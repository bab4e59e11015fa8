"""Stratum's conventional error codes. They are written out, so that the tests notice if the server's change."""

OTHER_ERROR = 20
STALE = 21
DUPLICATE = 22
LOW_DIFFICULTY = 23
UNAUTHORIZED = 24
NOT_SUBSCRIBED = 25
