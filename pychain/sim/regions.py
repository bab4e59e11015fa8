"""Regions of the world: where hosts are, how long packets take between them, and the bandwidth of their access links.

The figures of 2019 are those of Nagayama, Banno and Shudo, "Identifying Impacts of Protocol and Internet Development on
the Bitcoin Network" (IEEE ISCC 2020), as published with SimBlock (github.com/dsg-titech/simblock): latencies by Verizon
and WonderNetwork, bandwidths by testmy.net, shares of nodes by Bitnodes. The sources publish round trips, so half of
each is the latency of one way here; SimBlock takes the whole.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Struct, structs

from pychain import native
from pychain.base.errors import ConfigError
from pychain.base.registry import Registry, Table
from pychain.sim.network import LinkModel

MS = 1_000_000
MBIT_BYTES = 125_000
VARIANTS = 16
"""Pairs of hosts in the same two regions have one of this many latencies, from half to one and a half of the mean."""
JITTER = 10
"""A tenth of a latency varies from packet to packet, as in `LinkModel`; the rest is the way."""


class Regions(Struct, frozen=True, kw_only=True):
    """Regions with their measurements. share: of all nodes, per ten thousand; round_trip_ms: mean, between hosts of two
    regions; up_mbit, down_mbit: mean bandwidth of a host, in megabits a second; slowdown: of verification, by which
    blocks spread as fast as measured."""

    name: str
    names: tuple[str, ...]
    share: tuple[int, ...]
    round_trip_ms: tuple[tuple[float, ...], ...]
    up_mbit: tuple[float, ...]
    down_mbit: tuple[float, ...]
    slowdown: float = 1.0


COLUMNS = ("share", "up_mbit", "down_mbit")
ROUND_TRIP = "ms_to_"


def listed(name: str, rows: Sequence[Sequence[float]]) -> Regions:
    """The regions of a file: a row for each, with its share of nodes, bandwidths, and round trips to all."""
    count = len(rows)
    share, up, down, *round_trips = zip(*rows, strict=True) if rows else ((), (), ())
    if not count or len(round_trips) != count:
        raise ConfigError(
            f"{count} regions have {count} columns {ROUND_TRIP}0, {ROUND_TRIP}1, ..., not {len(round_trips)}"
        )
    if min(min(row) for row in rows) < 0 or not sum(share) or min(*up, *down) * MBIT_BYTES < 1:
        raise ConfigError("shares and times are not negative, and bandwidths are more than 0")
    for one in range(count):
        for other in range(one):
            if round_trips[one][other] != round_trips[other][one]:
                raise ConfigError(f"regions {other} and {one} have two round trips: they are the same both ways")
    whole = sum(share)
    return Regions(
        name=name,
        names=tuple([str(number) for number in range(count)]),
        share=tuple([round(10_000 * each / whole) for each in share]),
        round_trip_ms=tuple(round_trips),
        up_mbit=up,
        down_mbit=down,
    )


NOWHERE = Regions(name="none", names=(), share=(), round_trip_ms=(), up_mbit=(), down_mbit=())
"""No regions: all links are alike."""
INTERNET_2019 = Regions(
    name="internet-2019",
    names=("North America", "Europe", "South America", "Asia-Pacific", "Japan", "Australia"),
    share=(3316, 4998, 90, 1177, 224, 195),
    round_trip_ms=(
        (32, 124, 184, 198, 151, 189),
        (124, 11, 227, 237, 252, 294),
        (184, 227, 88, 325, 301, 322),
        (198, 237, 325, 85, 58, 198),
        (151, 252, 301, 58, 12, 126),
        (189, 294, 322, 198, 126, 16),
    ),
    up_mbit=(19.2, 20.7, 5.8, 15.7, 10.2, 11.3),
    down_mbit=(52.0, 40.0, 18.0, 22.8, 22.8, 29.9),
)

BITCOIN_2021 = structs.replace(INTERNET_2019, name="bitcoin-2021", slowdown=160.0)
"""The same, where half of the nodes have a block after 0.45 s, as Fechner, Chandrasekaran and Makkes measured in 2021
("Calibrating the Performance and Security of Blockchains via Information Propagation Delays", ACM SAC 2022; the median
as bitcoinstats.io/block-race quotes it). The slowdown was fitted to this median, with 200 nodes that all mine. It
stands for all that a node does between hearing of a block and passing it on, with its transactions."""

REGIONS: Registry[Regions] = Registry(
    "regions",
    "pychain.regions",
    Regions,
    (NOWHERE, INTERNET_2019, BITCOIN_2021),
    table=Table(COLUMNS, listed, ROUND_TRIP, percent={"share": 100}),
)


class Geography:
    """Puts each host into a region, by its name and the seed, and knows the link between any two."""

    def __init__(self, regions: Regions, seed: int) -> None:
        self.regions = regions
        self._salt = seed.to_bytes(8, "big")
        self._places: dict[str, tuple[int, int]] = {}
        """The region of each host, and a number that tells its pairs apart."""
        self._links: dict[tuple[float, int], LinkModel] = {}
        """The links that hosts have used, by mean round trip and variant."""

    def link(self, source: str, target: str) -> LinkModel:
        """The link between two hosts, the same both ways."""
        one, other = self._place(source), self._place(target)
        kind = self.regions.round_trip_ms[one[0]][other[0]], (one[1] ^ other[1]) % VARIANTS
        link = self._links.get(kind)
        if link is None:
            link = self._links[kind] = _variant(*kind)
        return link

    def region(self, host: str) -> str:
        """The region in which a host is."""
        return self.regions.names[self._place(host)[0]]

    def bandwidth(self, host: str) -> tuple[int, int]:
        """The bytes a second that a host can send and receive."""
        region = self._place(host)[0]
        return (
            int(self.regions.up_mbit[region] * MBIT_BYTES),
            int(self.regions.down_mbit[region] * MBIT_BYTES),
        )

    def _place(self, host: str) -> tuple[int, int]:
        place = self._places.get(host)
        if place is None:
            drawn = native.sha256d(self._salt + host.encode())
            place = self._places[host] = (self._drawn_region(int.from_bytes(drawn[:8], "big")), drawn[8])
        return place

    def _drawn_region(self, number: int) -> int:
        number %= sum(self.regions.share)
        region = 0
        while number >= self.regions.share[region]:
            number -= self.regions.share[region]
            region += 1
        return region


def _variant(round_trip_ms: float, variant: int) -> LinkModel:
    way_ns = int(round_trip_ms * MS) // 2 * (2 * variant + 1 + VARIANTS) // (2 * VARIANTS)
    return LinkModel(latency_ns=way_ns // JITTER, lag_ns=way_ns - way_ns // JITTER)
