"""Runs applications behind a node, in the same way in a daemon and in a simulation.

    RunningApp ── Follower ── jobs ── WorkerHost ── Worker ── Executor

`application` is what the API's methods call, and `reads` executes their reads singly or in batches. `follower` keeps an
application at the node's tip, and queues its reads.
`worker` executes the follower's jobs (`extras/apps/jobs.py`), and encodes the API's results. Only the worker's host
depends on the runtime: it is a child process in `daemon/apps`, and a direct call in `sim/apps.py`. A node without
applications does not import this package.
"""
