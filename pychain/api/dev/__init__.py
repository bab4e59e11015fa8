"""Tools for development networks: automatic mining, snapshots, reorganisations on demand and injected API faults."""
