"""The transfers that a node has and that its durable chain lacks, while the node is settling.

The mempool follows the working tip. So it lacks the transfers of blocks that are being written, and those that have
yet to return after a reorganisation. It also has transfers that the durable chain still shows in a replaced block.

A node can be settling for a whole sync, and reads take their time from the work that ends it. So nothing is computed
before the first read, and later reads only apply what has changed:

- `sources` finds the transfers of one account, or of all, in each place where they can be.
- `view` merges them, so that they and the durable chain together have each payment once.
- `views` keeps the views that were read, and decides whether one is updated or built again.
- `snapshot` is what a reader gets.
"""
