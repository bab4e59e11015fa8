"""What the trace of a simulation records of each input and effect."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from operator import attrgetter
from types import MappingProxyType
from typing import Any, Final, get_args

from pychain.node.effects import (
    Commit,
    Dial,
    Effect,
    Publish,
    Reply,
    StartMining,
    VerifyBlocks,
)
from pychain.node.events import Event, TransferAccepted
from pychain.node.inputs import (
    Asked,
    AskedTogether,
    BlocksRead,
    BlocksVerified,
    BytesReceived,
    DialFailed,
    Input,
    NameResolved,
    PeerOpened,
)


def _event_details(event: Event) -> object:
    """Returns what the trace records of a published event: the txid of an accepted transfer, or the whole event."""
    return event.transfer.txid if type(event) is TransferAccepted else event


_TRACE_DETAILS: Mapping[type[Input] | type[Effect], Callable[[Any], object]] = MappingProxyType(
    {
        BytesReceived: attrgetter("peer"),  # the bytes are traced when they are sent
        Publish: lambda published: _event_details(published.event),
        PeerOpened: lambda opened: (opened.peer, str(opened.endpoint)),
        DialFailed: lambda failed: str(failed.endpoint),
        NameResolved: lambda resolved: resolved.name,
        Dial: lambda dial: str(dial.endpoint),
        BlocksVerified: lambda verified: verified.job,
        BlocksRead: lambda read: read.job,
        Asked: lambda asked: asked.request_id,
        Commit: lambda commit: (commit.batch.tip, len(commit.batch.accounts)),
        Reply: lambda reply: reply.request_id,
        StartMining: lambda start: (start.template.prev_hash, start.template.coinbase_amount),
        VerifyBlocks: lambda verify: {"job": verify.job, "raws": verify.raws},
        AskedTogether: lambda together: len(together.asked),
    }
)
"""What the trace records of inputs and effects that have redundant fields, or fields that MessagePack cannot encode."""
TRACED: Final[dict[type[Input] | type[Effect], tuple[str, Callable[[Any], object] | None]]] = {
    kind: (kind.__name__, _TRACE_DETAILS.get(kind)) for kind in (*get_args(Input), *get_args(Effect))
}
"""Maps each input and effect type to its name in the trace, and to a function that extracts the data to record (None to
record the whole object).
"""
