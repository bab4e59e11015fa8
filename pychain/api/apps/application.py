"""The applications of a node as the API sees them: their states, their reads, and their agreement with peers."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from typing import Any

import msgspec

from pychain.api.apps.follower import HISTORY_CHANGED, Follower, Log
from pychain.api.apps.jobs import DryRun, Failure, GetReceipt, GetRows, ListReceipts, Read, RunView, WorkerHost
from pychain.api.backend import Backend, NodeEndedError
from pychain.api.errors import Code, RpcError, out_of_range
from pychain.api.views.applications import AppDetails, AppReceipt, AppReceipts, AppRows, AppSummary, AppViewResult
from pychain.apps.calls import encode_call, parse_arguments
from pychain.apps.errors import ArgumentError, BadCallError
from pychain.apps.executor import MAX_DRY_RUN_PENDING
from pychain.chain.hashes import hash_hex
from pychain.node.events import Event, NewTip, Notice
from pychain.node.requests import AnnounceApps
from pychain.p2p.messages import AppDigest

_CODES = {
    "unknown": Code.INVALID_ADDRESS_OR_KEY,
    "invalid": Code.INVALID_PARAMETER,
    "refused": Code.VERIFY_REJECTED,
    "failed": Code.MISC_ERROR,
}


class RunningApp:
    """One application of a node. Its reads raise RpcError, and return JSON that the worker has encoded."""

    def __init__(
        self, backend: Backend, host: WorkerHost, notify: Callable[[Notice], None], on_move: Callable[[], None]
    ) -> None:
        self._backend = backend
        self._queries = backend.queries
        self._description = host.description
        self.log: Log = lambda level, text: notify(Notice(level, f"application {self.name}: {text}"))
        self.follower = Follower(backend, self.log, on_move)
        self.load_error: str | None = None
        """Why the changed file does not load. The previous file keeps running meanwhile."""
        self.follower.follow(host)

    @property
    def name(self) -> str:
        return self._description.name

    def replace_file(self, host: WorkerHost) -> None:
        """Run another file in place of the current one."""
        self._description, self.load_error = host.description, None
        self.follower.follow(host)

    # --- state

    def summary(self) -> AppSummary:
        follower = self.follower
        return AppSummary(
            name=self.name,
            file_sha256=self._description.file_sha256,
            state=follower.state,
            height=follower.head.height,
            blockhash=hash_hex(follower.head.blockhash),
            digest=follower.head.digest.hex(),
            error="; ".join(filter(None, (follower.error, self.load_error))) or None,
            history_changed=follower.history_changed,
            peers_differing=self._count_differing_peers(),
        )

    def details(self) -> AppDetails:
        fields: dict[str, Any] = msgspec.structs.asdict(self.summary()) | self._description.schemas
        return AppDetails(**fields)

    def warnings(self) -> list[str]:
        """Returns the problems that need the operator's attention, one line each."""
        follower, lines = self.follower, []
        if follower.error is not None:
            lines.append(f"stalled at block {follower.head.height:,}: {follower.error}")
        if self.load_error is not None:
            lines.append(f"its changed file does not load: {self.load_error}")
        if follower.history_changed:
            lines.append(HISTORY_CHANGED)
        if count := self._count_differing_peers():
            peers = "1 peer has" if count == 1 else f"{count} peers have"
            lines.append(f"{peers} a different digest at the same block; compare `file_sha256` on these nodes")
        return [f"application {self.name}: {line}" for line in lines]

    def _count_differing_peers(self) -> int:
        """Counts the peers whose latest digest differs from ours. Blocks that we have not executed do not count."""
        theirs = self._queries.app_digests(self.name)
        return sum(self.follower.digest_at(each.block) not in (None, each.digest) for each in theirs)

    # --- reads

    async def view(self, view: str, arguments: Mapping[str, Any]) -> AppViewResult:
        job = RunView(view, msgspec.json.encode(arguments))
        result: AppViewResult = await self._read(lambda: job)
        return result

    async def rows(self, table: str, after: str | None, limit: int) -> AppRows:
        result: AppRows = await self._read(lambda: GetRows(table, after, limit))
        return result

    async def receipts(self, before: str | None, limit: int) -> AppReceipts:
        result: AppReceipts = await self._read(lambda: ListReceipts(before, limit))
        return result

    async def receipt(self, txid: bytes) -> AppReceipt:
        def make_job() -> GetReceipt:
            mined, pending = self._queries.transaction(txid), self._queries.pending.get(txid)
            entry = None if mined is None else self._queries.entry(mined.block_hash)
            place = (entry.height, mined.position) if mined and entry and self._queries.is_active(entry) else None
            return GetReceipt(txid, place, None if pending is None else pending.transfer.raw)

        result: AppReceipt = await self._read(make_job)
        return result

    async def dry_run(self, sender: bytes, action: str, arguments: Mapping[str, Any]) -> AppReceipt:
        queries, encoded = self._queries, msgspec.json.encode(arguments)

        def make_job() -> DryRun:
            # One transfer more than the limit is enough for the executor to skip the dry run.
            pending = [each.transfer.raw for each in queries.pending.queue(sender)[: MAX_DRY_RUN_PENDING + 1]]
            time = max(self._backend.clock.now().wall_s, queries.median_time(queries.tip) + 1)
            return DryRun(sender, action, encoded, pending, time)

        result: AppReceipt = await self._read(make_job)
        return result

    async def _read(self, make_job: Callable[[], Read]) -> Any:
        result = await self.follower.read(make_job)
        if isinstance(result, Failure):
            raise RpcError(_CODES[result.kind], result.text)
        return msgspec.Raw(result.json)

    # --- arguments

    def parse_view_arguments(self, view: str, texts: Mapping[str, str]) -> dict[str, Any]:
        """Converts the fields of a URL's query to the arguments of a view. An unknown view is left to `view`."""
        schema = self._description.schemas["views"].get(view)
        try:
            return {} if schema is None else parse_arguments(schema, texts.items())
        except ArgumentError as error:
            raise out_of_range(str(error)) from None

    def call_memo(self, action: str, arguments: Mapping[str, Any]) -> bytes:
        """Returns the memo of a call. Raises RpcError if no memo can hold it."""
        try:
            return encode_call(self.name, action, arguments)
        except BadCallError as error:
            raise out_of_range(str(error)) from None


class Applications:
    """Runs the applications of one node, and gives the node their digests for its peers.

    hosts: one host for each loaded file.
    notify: writes to the node's log.
    """

    def __init__(self, backend: Backend, hosts: Iterable[WorkerHost], notify: Callable[[Notice], None]) -> None:
        self._backend = backend
        self._moved = backend.signal()
        self.running = [RunningApp(backend, host, notify, self._moved.set) for host in hosts]
        self._announcer = backend.spawn(self._announce())
        backend.listen(self._on_event)

    def close(self) -> None:
        self._announcer.cancel()
        for app in self.running:
            app.follower.close()

    def _on_event(self, event: Event) -> None:
        if isinstance(event, NewTip):
            for app in self.running:
                app.follower.wake()

    async def _announce(self) -> None:
        """Pass the heads of all applications to the node whenever one has moved."""
        with suppress(NodeEndedError):
            while await self._moved.wait():
                self._moved.clear()
                heads = [(app.name, app.follower.head) for app in self.running]
                digests = tuple([AppDigest(name, head.blockhash, head.digest) for name, head in heads])
                await self._backend.ask(AnnounceApps(digests))
