"""The names of networks. They are defined here so that a command can find a network without loading the chain code."""

PACKAGED_NETWORKS = ("main", "test", "race", "dev")
_BY_GENESIS = {
    "6d6d02bfdb9d728bd765f0b9cd3ebb532c59fd413a8666b0bb2816b8cf5ef4bd": "main",
    "a340aff60905feb7888785505a6b64822f82f168e09916fba547e41a02067cba": "test",
    "96c148369457d8428039594b81b10e547f449baf3d4da7f2cfcca4f8ad402116": "race",
    "6c5749cddf3dc01ef62850d0c8259d7a6aa0f880d9faa741058098e22aeff13f": "dev",
}
DEFAULT_NETWORK = "main"
NETWORK_NAME = r"^[a-z0-9][a-z0-9_-]{0,31}\Z"
"""The pattern of a network's name, which is also the name of its default data directory."""
MAX_SPEC_BYTES = 4_000_000
"""The size limit of a spec file, which is enough for about 30,000 allocations."""


def packaged_network_of(genesis: bytes) -> str | None:
    """Returns the name of the packaged network that has this genesis hash, if there is one."""
    return _BY_GENESIS.get(genesis[::-1].hex())
