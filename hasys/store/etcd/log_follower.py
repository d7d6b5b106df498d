"""Follow the log in etcd from one member: load it once, then watch it for changes."""

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import aclosing
from dataclasses import dataclass

from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.store.etcd.client import EtcdClient, RevisionCompacted
from hasys.store.etcd.command_log_applier import LoadedLog, LogReplayer
from hasys.store.etcd.election import NO_LEADER, Election, LeaderRecord
from hasys.store.etcd.keys import NO_SNAPSHOT, KeyLayout, LogCorrupt, SnapshotManifest, get, prefix_end
from hasys.store.etcd.v3 import rpc_pb2 as pb
from hasys.store.interfaces import ApplyResult, StateMachine
from hasys.util.cancellation import is_task_cancelling

PAGE_KEYS = 64
"""Number of keys per response while the log is loaded."""
TXN_TIMEOUT_SECONDS = 10.0
"""Timeout of background transactions."""


@dataclass(frozen=True, slots=True)
class LogCallbacks:
    """The callbacks through which :class:`EtcdLog` reports changes."""

    on_applied: Callable[[str, Sequence[ApplyResult]], None]
    """Called with the name of an applied entry and the results of its commands."""
    on_members: Callable[[pb.KeyValue], None]
    on_progress: Callable[[], None]
    """Called after each batch of changes."""


class EtcdLog:
    """Keeps the state machine and the election up to date with etcd while :meth:`load_and_watch` runs."""

    def __init__(
        self, etcd: EtcdClient, keys: KeyLayout, machine: StateMachine, election: Election, callbacks: LogCallbacks
    ) -> None:
        self.keys = keys
        self.replay = LogReplayer(keys, machine)
        self.snapshot, self.snapshot_revision = NO_SNAPSHOT, 0
        """The current snapshot, and the etcd revision at which it became current."""
        self.loaded = False
        self._etcd, self._election, self._callbacks = etcd, election, callbacks
        self._watch: asyncio.Task[None] | None = None
        self._lagging_since: float | None = None
        """Since when a revision has been known from a response but not delivered by the watch."""
        self._lag_timeout = election.timing.heartbeat / 2

    async def txn(self, request: pb.TxnRequest, *, timeout: float, endpoint: str = "") -> pb.TxnResponse:
        """Run a transaction like :meth:`EtcdClient.txn`, and check that etcd has not lost data.

        A response with a lower revision than was known before the request raises :class:`LogCorrupt`.
        """
        known_revision = max(self.replay.revision, self._election.revision)
        response = await self._etcd.txn(request, timeout=timeout, endpoint=endpoint)
        if response.header.revision < known_revision:
            raise LogCorrupt(
                msg(
                    "etcd_log.revision_rolled_back",
                    "etcd was rolled back from revision {known} to {revision}",
                    known=known_revision,
                    revision=response.header.revision,
                )
            )
        return response

    async def load_and_watch(self) -> None:
        """Load the log and watch it until cancelled. Load it again only if etcd has compacted the next revision."""
        loaded = False
        while True:
            endpoint = self._etcd.current_endpoint
            try:
                if not loaded:
                    await self.load()
                    loaded = True
                self._watch = asyncio.create_task(self._run_watch(endpoint))
                await self._watch
            except asyncio.CancelledError:
                if is_task_cancelling():
                    raise
                self._etcd.current_endpoint = self._etcd.next_endpoint()  # the watch lagged
            except RevisionCompacted:
                loaded = False
            except HasysError:
                self._etcd.current_endpoint = self._etcd.next_endpoint()
                await asyncio.sleep(self._election.timing.heartbeat / 2)
            finally:
                if self._watch is not None:
                    self._watch.cancel()

    def restart_watch_if_lagging(self, now: float) -> None:
        """Restart the watch on another server if it does not deliver a revision that is known to exist.

        The first restart comes early, because a new leader must wait for the watch. The timeout then doubles, because
        etcd may just be slow.
        """
        if self._election.revision <= self.replay.revision:
            self._lagging_since, self._lag_timeout = None, self._election.timing.heartbeat / 2
        elif self._lagging_since is None:
            self._lagging_since = now
        elif now - self._lagging_since > self._lag_timeout and self._watch is not None:
            self._lagging_since, self._lag_timeout = None, 2 * self._lag_timeout
            self._watch.cancel()

    async def load(self) -> None:
        """Load the snapshot and all entries as of one revision. Raises ``HasysError`` or ``RevisionCompacted``."""
        keys = self.keys
        head_keys = (keys.snapshot, keys.last, keys.leader, keys.members)
        response = await self.txn(pb.TxnRequest(success=[get(key) for key in head_keys]), timeout=TXN_TIMEOUT_SECONDS)
        revision = response.header.revision
        manifest_kv, last, leader, members = (next(iter(op.response_range.kvs), None) for op in response.responses)
        now = asyncio.get_running_loop().time()
        manifest = SnapshotManifest.decode(manifest_kv.value) if manifest_kv is not None else NO_SNAPSHOT
        prefix = keys.snapshot_chunks + manifest.id.encode() + b"/"
        state = [kv.value async for kv in self._read_prefix(prefix, revision)] if manifest.id else []
        entries = [kv async for kv in self._read_prefix(keys.entry, revision)]
        parts = [kv async for kv in self._read_prefix(keys.part, revision)]
        loaded = LoadedLog(
            revision,
            manifest,
            manifest.verify_snapshot_data(b"".join(state)),
            last.version if last is not None else 0,
            [*parts, *entries],
        )
        for name, applied in self.replay.load(loaded):
            self._callbacks.on_applied(name, applied)
        self.snapshot, self.snapshot_revision = manifest, manifest_kv.mod_revision if manifest_kv is not None else 0
        if members is not None:
            self._callbacks.on_members(members)
        self.loaded = True
        self._election.on_leader_key(
            now, leader.mod_revision if leader else 0, LeaderRecord.decode(leader.value) if leader else NO_LEADER
        )
        self._election.on_watch_progress(revision)
        self._callbacks.on_progress()

    async def _read_prefix(self, prefix: bytes, revision: int) -> AsyncIterator[pb.KeyValue]:
        """Yield every key with the prefix as of ``revision``, reading one page at a time."""
        key, end = prefix, prefix_end(prefix)
        while True:
            request = pb.RangeRequest(key=key, range_end=end, limit=PAGE_KEYS, revision=revision)
            response = await self.txn(
                pb.TxnRequest(success=[pb.RequestOp(request_range=request)]), timeout=TXN_TIMEOUT_SECONDS
            )
            page = response.responses[0].response_range
            for kv in page.kvs:
                yield kv
            if not page.more:
                return
            key = page.kvs[-1].key + b"\0"

    async def _run_watch(self, endpoint: str) -> None:
        keys = self.keys
        create = pb.WatchCreateRequest(
            key=keys.log, range_end=prefix_end(keys.log), start_revision=self.replay.revision + 1, fragment=True,
            filters=[pb.WatchCreateRequest.NODELETE],
        )  # fmt: skip
        async with aclosing(self._etcd.watch(create, endpoint)) as responses:
            async for response in responses:
                for event in response.events:
                    self._on_event(event.kv)
                if response.events:
                    self._callbacks.on_progress()

    def _on_event(self, kv: pb.KeyValue) -> None:
        applied = self.replay.apply_event(kv)
        if applied is not None:
            self._callbacks.on_applied(*applied)
        if kv.key == self.keys.leader:
            self._election.on_leader_key(
                asyncio.get_running_loop().time(), kv.mod_revision, LeaderRecord.decode(kv.value)
            )
        elif kv.key == self.keys.members:
            self._callbacks.on_members(kv)
        elif kv.key == self.keys.snapshot:
            self.snapshot, self.snapshot_revision = SnapshotManifest.decode(kv.value), kv.mod_revision
        self._election.on_watch_progress(self.replay.revision)
