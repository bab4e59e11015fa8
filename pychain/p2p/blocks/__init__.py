"""The sync and the relay of blocks. `gossip` connects the parts with the ledger, so start reading there."""
