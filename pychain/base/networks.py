"""The names of networks. They are defined here so that a command can find a network without loading the chain code."""

PACKAGED_NETWORKS = ("main", "test", "race", "dev")
DEFAULT_NETWORK = "main"
NETWORK_NAME = r"^[a-z0-9][a-z0-9_-]{0,31}\Z"
"""The pattern of a network's name, which is also the name of its default data directory."""
MAX_SPEC_BYTES = 4_000_000
"""The size limit of a spec file, which is enough for about 30,000 allocations."""
