"""Runs the user's search function for `pychain miner --miner`, in a process of its own.

There the function has the main thread, as in the benchmark, which matters for devices whose context belongs to a
thread. It cannot delay the connection by holding the GIL, and its crash leaves the terminal usable. That process also
has a session of its own, so that Ctrl-C does not reach the function's workers, which would print tracebacks or hang.

The two processes exchange pickled values. The child first sends the nonces of each call, once the function has passed
its checks. It then answers each (header, target, start) with (nonce, tried). In place of either, it may send the text
of an error, and then exits.
"""
