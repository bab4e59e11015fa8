"""The secure channel: Noise between nodes that prove their identities, and the choice among the kinds of channel."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

from pychain.base.entropy import Entropy
from pychain.libp2p.identify import About
from pychain.libp2p.identity import Identity, IdentityError
from pychain.libp2p.keys import PeerId
from pychain.libp2p.multistream import HEADER, encoded
from pychain.libp2p.noise import KEY_BYTES, NoiseError
from pychain.libp2p.secured import LENGTH_BYTES, SecuredStream
from pychain.p2p.advertised_addresses import Whereabouts
from pychain.p2p.channel import (
    Channel,
    ChannelBase,
    ChannelError,
    ChannelFactory,
    OutdatedChannel,
    PlainChannel,
)
from pychain.p2p.endpoint import Endpoint
from pychain.p2p.libp2p_channel import Libp2pChannel

PROLOGUE: Final = b"pychain/1"
GREETING_BYTES: Final = 2
"""The first bytes of the dialler, which say what kind of channel it begins."""
SECURE_GREETING: Final = KEY_BYTES.to_bytes(LENGTH_BYTES, "big")
"""The length of the first Noise message, which is a key."""
PLAIN_GREETING: Final = bytes(GREETING_BYTES)
"""A plain stream begins with the length of hello in four bytes."""
LIBP2P_GREETING: Final = encoded(HEADER)[:GREETING_BYTES]
"""A libp2p connection begins with the name of multistream-select."""


class SecureChannel(SecuredStream, ChannelBase):
    """One end. `remote` is the proved identity."""

    transport = "noise"

    def __init__(self, identity: Identity, dialled: bool, entropy: Entropy) -> None:
        super().__init__(identity, dialled, entropy.bytes(KEY_BYTES), PROLOGUE)

    def receive(self, data: bytes) -> bytes:
        try:
            return super().receive(data)
        except (NoiseError, IdentityError) as error:
            raise ChannelError(str(error)) from None


class GreetedChannel(ChannelBase):
    """The first two bytes of the other side say which channel it is."""

    def __init__(self, kinds: Mapping[bytes, Callable[[], Channel]], begun: Channel | None = None) -> None:
        """`kinds`: those that are accepted, by greeting. begun: the one that we begin, where we dialled; all other
        greetings go to it."""
        self._kinds = kinds
        self._begun = begun
        self._greeting = b""
        self._chosen: Channel | None = None
        self._end: Endpoint | None = None

    @property
    def established(self) -> bool:
        return self._chosen is not None and self._chosen.established

    @property
    def remote(self) -> PeerId | None:
        return None if self._chosen is None else self._chosen.remote

    def opened(self, remote: Endpoint) -> None:
        self._end = remote

    def settled(self) -> Channel:
        return self._chosen or self

    def output(self) -> bytes:
        speaking = self._chosen or self._begun
        return b"" if speaking is None else speaking.output()

    def seal(self, plaintext: bytes) -> bytes:
        assert self._chosen is not None
        return self._chosen.seal(plaintext)

    def receive(self, data: bytes) -> bytes:
        if self._chosen is None:
            self._greeting += data
            if len(self._greeting) < GREETING_BYTES:
                return b""
            data, self._greeting = self._greeting, b""
            make = self._kinds.get(data[:GREETING_BYTES])
            self._chosen = self._begun if make is None else make()
            if self._chosen is None:
                raise ChannelError("the other side did not begin a secure channel")
            if self._end is not None:
                self._chosen.opened(self._end)
        return self._chosen.receive(data)


def channels(
    identity: Identity,
    *,
    accepts_plain: bool = False,
    dials_plain: bool = False,
    libp2p: ChannelFactory | None = None,
) -> ChannelFactory:
    """The channels of a node with this identity: secure, unless plain ones are allowed. libp2p: what it accepts from
    libp2p's diallers (`libp2p_channels`), None for nothing."""

    def make(dialled: bool, entropy: Entropy) -> Channel:
        if dialled:
            if dials_plain:
                return PlainChannel()
            return GreetedChannel(
                {} if accepts_plain else {PLAIN_GREETING: OutdatedChannel}, SecureChannel(identity, True, entropy)
            )
        kinds: dict[bytes, Callable[[], Channel]] = {
            SECURE_GREETING: lambda: SecureChannel(identity, False, entropy),
            PLAIN_GREETING: PlainChannel if accepts_plain else OutdatedChannel,
        }
        if libp2p is not None:
            kinds[LIBP2P_GREETING] = lambda: libp2p(False, entropy)
        return GreetedChannel(kinds)

    return make


def libp2p_channels(identity: Identity, ours: About, whereabouts: Whereabouts | None = None) -> ChannelFactory:
    """libp2p connections that carry the peer protocol. ours: what identify tells others. whereabouts: its addresses, at
    the time of each connection; None for those of `ours`."""
    return lambda dialled, entropy: Libp2pChannel(identity, dialled, entropy, ours, whereabouts)
