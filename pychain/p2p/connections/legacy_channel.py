"""The channel to peers of version 0.1, which cannot encrypt. `legacy_peers` decides when they get a goodbye on it."""

from __future__ import annotations

from pychain.base.entropy import Entropy
from pychain.p2p.connections.channel import Channel, PlainChannel


class OutdatedChannel(PlainChannel):
    """The plaintext channel to a peer that cannot encrypt, such as version 0.1. It is used only to send a goodbye."""

    is_outdated = True


def outdated_channel(dialled: bool, entropy: Entropy) -> Channel:
    """Create an `OutdatedChannel`. This is a `ChannelFactory`."""
    return OutdatedChannel()
