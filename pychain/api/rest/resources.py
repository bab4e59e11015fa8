"""All endpoints, in the order of the documentation."""

from __future__ import annotations

from collections.abc import Iterable

from pychain.api.endpoint import Endpoint, Resources
from pychain.api.rest.branches import branches
from pychain.api.rest.chain import chain
from pychain.api.rest.find import find
from pychain.api.rest.ledger import ledger
from pychain.api.rest.network import surroundings

RESOURCES = (surroundings, chain, branches, ledger, find)


def by_prefix(resources: Iterable[Resources]) -> dict[str, list[Endpoint]]:
    """Group endpoints by path prefix. Within a group, the endpoint with the longest suffix comes first."""
    found: dict[str, list[Endpoint]] = {}
    for section in resources:
        for endpoint in section.endpoints:
            found.setdefault(endpoint.prefix, []).append(endpoint)
    return {prefix: sorted(each, key=lambda endpoint: -len(endpoint.suffix)) for prefix, each in found.items()}
