"""A lock that Ctrl-C cannot leave locked, for code that runs on the main thread of a user's program or test.

Python 3.14 can run a signal handler after a C function `__enter__` has returned, but before `with` guarantees the call
of `__exit__` (https://github.com/python/cpython/issues/148874). A `threading.Lock` then stays locked, and the node's
stop waits for it forever. Python 3.15 has no such gap, so this module can go with the support of 3.14.
"""

import threading


class Lock:
    """A replacement for `threading.Lock`.

    inner: a reentrant lock to wrap instead of a new plain one, for example to share it with a `threading.Condition`.
    """

    # `__exit__` is the inner lock's C function, because a signal handler can run at the start of a Python function.
    __slots__ = ("__exit__", "acquire", "release")

    def __init__(self, inner: threading.RLock | None = None) -> None:
        lock = inner or threading.Lock()
        self.acquire = lock.acquire
        self.release = lock.release
        self.__exit__ = lock.__exit__

    def __enter__(self) -> None:
        # An interrupt can come while `acquire` waits, or just after its return. No handler runs between that return
        # and `extend`, because both are in C, so the list shows which of the two has happened.
        acquired: list[bool] = []
        try:
            acquired.extend(map(self.acquire, (True,)))
        except BaseException:
            if acquired:
                self.release()
            raise
