"""Served: simulated nodes on real ports, so that programs in any language can use them as they use a daemon.

`hosts` has the nodes' HTTP servers, `turns` lets one caller at a time move the world. Time stands still between calls:
a call runs the world until its answer is there, and only those that wait for a block stay open until the world is told
to go on.
"""
