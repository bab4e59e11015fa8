"""The relay of transfers between peers. `gossip` connects the parts with the mempool, so start reading there."""
