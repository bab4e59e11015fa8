"""The file with the node's identity: an Ed25519 key in the data directory."""

from __future__ import annotations

from pathlib import Path

from nacl.signing import SigningKey

from pychain.base.entropy import Entropy
from pychain.base.errors import ConfigError
from pychain.libp2p.identity import Identity
from pychain.libp2p.keys import ED25519_BYTES
from pychain.libp2p.noise import KEY_BYTES
from pychain.system.files import atomic_replace
from pychain.system.layout import NODE_KEY_FILE


def load_identity(datadir: Path, entropy: Entropy) -> Identity:
    """Load the node's identity key, creating it on the first start. Raises ConfigError if the file is damaged."""
    path = datadir / NODE_KEY_FILE
    try:
        seed = path.read_bytes()
    except FileNotFoundError:
        seed = entropy.bytes(ED25519_BYTES)
        with atomic_replace(path) as file:
            file.write(seed)
    if len(seed) != ED25519_BYTES:
        raise ConfigError(f"{path} is not a node key: it has {len(seed)} bytes, not {ED25519_BYTES}")
    # The second key is the static key for Noise. It is not stored, so every start has a new one.
    return Identity(SigningKey(seed), entropy.bytes(KEY_BYTES))
