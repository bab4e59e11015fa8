"""Other nodes of the local network by multicast DNS, with zeroconf, as libp2p does it.

https://github.com/libp2p/specs/blob/master/discovery/mdns.md: a peer announces its multiaddrs under a random name, in
TXT entries `dnsaddr=/ip4/192.0.2.1/tcp/30700/p2p/12D3KooW...`.
"""

from __future__ import annotations

import asyncio
import logging
import secrets
import time
from collections.abc import Callable, Iterator, Sequence
from ipaddress import IPv4Address
from typing import Final

import ifaddr
from zeroconf import ServiceStateChange, Zeroconf
from zeroconf.asyncio import AsyncServiceBrowser, AsyncServiceInfo, AsyncZeroconf

from pychain.base.rate import Rate, TokenBucket
from pychain.base.time import NS

_log = logging.getLogger(__name__)

SERVICE: Final = "_p2p._udp.local."
ANSWER_MS: Final = 3000
"""For the TXT entries of a peer whose name came without them."""
NAMES: Final = Rate(tokens=1, period_ns=10 * NS, burst=64)
"""Names looked up: anyone in the local network can announce any number, and what is found displaces other addresses."""
MAX_ENTRIES: Final = 16
"""Multiaddrs used of one peer."""
EVERY_HOST: Final = "0.0.0.0"
_KEY: Final = b"dnsaddr="
_MAX_ENTRY_BYTES: Final = 255


def own_hosts(listening: Sequence[str]) -> list[str]:
    """The IPv4 addresses at which others reach listeners on these hosts: for 0.0.0.0 one of each interface, without
    loopback. Multicast goes out on these interfaces."""
    hosts = [host for host in listening if ":" not in host]
    if EVERY_HOST not in hosts:
        return hosts
    every = [str(ip.ip) for adapter in ifaddr.get_adapters() for ip in adapter.ips if ip.is_IPv4]
    return [host for host in every if not IPv4Address(host).is_loopback]


class LocalPeers:
    """Announces this node's multiaddrs, and passes those of others to `found`."""

    def __init__(self, hosts: Sequence[str], multiaddrs: Sequence[str], found: Callable[[list[str]], None]) -> None:
        """`hosts`: addresses of the interfaces to speak on. `multiaddrs`: where this node accepts connections;
        if nowhere, it only looks for others."""
        self._hosts = list(hosts)
        self._text = _entries(multiaddrs)
        self._found = found
        self._name = f"{secrets.token_hex(16)}.{SERVICE}"
        self._lookups: dict[asyncio.Task[None], None] = {}
        self._names = TokenBucket(NAMES, time.monotonic_ns())

    async def start(self) -> None:
        """OSError if multicast does not work here."""
        self._zeroconf = AsyncZeroconf(interfaces=self._hosts)
        if self._text:
            own = AsyncServiceInfo(
                SERVICE, self._name, port=0, properties=self._text, parsed_addresses=self._hosts, server=self._name
            )
            await self._zeroconf.async_register_service(own)
        self._browser = AsyncServiceBrowser(self._zeroconf.zeroconf, SERVICE, handlers=[self._changed])

    async def close(self) -> None:
        """Say goodbye, and stop."""
        for lookup in list(self._lookups):
            lookup.cancel()
        await self._browser.async_cancel()
        await self._zeroconf.async_unregister_all_services()
        await self._zeroconf.async_close()

    def _changed(self, zeroconf: Zeroconf, service_type: str, name: str, state_change: ServiceStateChange) -> None:
        if state_change is not ServiceStateChange.Added or name == self._name:
            return
        if not self._names.take(1, time.monotonic_ns()):
            return
        task = asyncio.get_running_loop().create_task(self._look_up(name))
        self._lookups[task] = None
        task.add_done_callback(self._lookups.pop)

    async def _look_up(self, name: str) -> None:
        info = AsyncServiceInfo(SERVICE, name)
        # Its answer is false for js-libp2p, which has no SRV records: the text is what counts.
        await info.async_request(self._zeroconf.zeroconf, ANSWER_MS)
        addresses = list(_multiaddrs(info.text))[:MAX_ENTRIES]
        if addresses:
            _log.info("found in the local network: %s", addresses[0])
            self._found(addresses)


def _entries(multiaddrs: Sequence[str]) -> bytes:
    """The data of a TXT record: strings behind their lengths, one byte each."""
    entries = [_KEY + address.encode("ascii") for address in multiaddrs]
    return b"".join(bytes((len(entry),)) + entry for entry in entries if len(entry) <= _MAX_ENTRY_BYTES)


def _multiaddrs(text: bytes) -> Iterator[str]:
    at = 0
    while at < len(text):
        entry = text[at + 1 : at + 1 + text[at]]
        if entry.startswith(_KEY) and entry.isascii():
            yield entry[len(_KEY) :].decode("ascii")
        at += 1 + text[at]
