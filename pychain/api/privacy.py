"""Removes the names and addresses of peers from warnings, for readers that may not see them."""

from __future__ import annotations

import re

from pychain.node.queries import Queries

HIDDEN = "(hidden)"
_ADDRESS = (
    r"\bwss?://[^\s,;]*[^\s,;.:)]"  # a peer's URL, whose path may be a secret
    r"|/(?:onion3|ip[46]|dns[46]?)/[^\s,;]*[^\s,;.]"  # a multiaddr
    r"|\[[0-9A-Fa-f:.]+(?:%[\w.-]+)?\](?::\d+)?"  # IPv6 in brackets
    r"|(?<![\w:])(?:[0-9A-Fa-f]{1,4}:){7}[0-9A-Fa-f]{1,4}|(?<![\w:])[0-9A-Fa-f:]*::[0-9A-Fa-f:]+"
    r"|\b\d{1,3}(?:\.\d{1,3}){3}\b(?::\d+)?"
    r"|\b(?![\d:]+\b)[\w.-]+(?<!\.py):\d{2,5}\b"  # a host name with a port, but no time of day or line of a file
)


def without_peers(warnings: list[str], queries: Queries) -> list[str]:
    """Returns the warnings with `HIDDEN` in place of each network address, and of each member's name."""
    if not warnings:
        return warnings
    names = filter(None, [queries.member, *[queries.member_of(peer.peer_id) for peer in queries.peers()]])
    pattern = re.compile("|".join([_ADDRESS, *[rf"(?<![\w-]){re.escape(name)}(?![\w-])" for name in sorted(names)]]))
    return [pattern.sub(HIDDEN, line) for line in warnings]
