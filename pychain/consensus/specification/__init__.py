"""The executable specification: docs/internals/consensus.md as a slow, readable program.

It is the oracle for the consensus tests, the conformance cases and every simulated block. To stay independent of the
node, it imports only the standard library. It recomputes the state from genesis on every read, and verifies signatures
with Python integers.

Read the modules in this order:

- `rules`: the error codes, and what a violation proves
- `encoding`: byte layouts, integers and counts
- `hashing`: hashes and the merkle tree
- `signatures`: Ed25519 under ZIP-215
- `network`: a network's parameters and genesis block
- `headers`: targets, work and proof of work
- `retarget`: difficulty adjustment
- `branch`: checks of a header against its ancestors
- `transactions` and `blocks`: validation levels 1 and 2
- `state`: the state transition
- `chain`: fork choice

A `Chain` accepts raw bytes and returns error codes, so any implementation can be compared with it.
"""
