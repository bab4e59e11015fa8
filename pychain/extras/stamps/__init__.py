"""Timestamping: file digests in transfer memos, and portable proofs that they are in a chain.

- `memo`: the encoding of a stamp on the chain
- `tree`: combines many files into one digest
- `branch`: merkle branches from a transaction to its block
- `headers`: validates a chain of headers
- `proof`: the proof file
- `check`: verifies a proof

`cli/proof_fetching.py` assembles proofs from a node.
"""
