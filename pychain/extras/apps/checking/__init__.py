"""The search for code that is not deterministic, behind `pychain app check`.

A first process draws calls, payments and views. It executes each one twice, with a rolled-back one in between, which
reveals state outside the tables. Further processes replay them with other hash seeds and without environment variables.
One of these also reloads the file now and then, as a restarted node does, which reveals caches.

- `steps`: draws the calls, payments and views
- `trial`: executes and compares them
- `reach`: finds the lines that were not executed, and the data files that were read
- `machine`: finds the code that asks about its machine
- `worker`: the process that runs a trial under time limits
- `search`: starts these processes, and collects the problems
"""
