"""The store as the agent sees it, through its API."""

from __future__ import annotations

import logging
import re
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass, field

import anyio

from hasys.api.client import Client
from hasys.api.client.auth import NOT_A_MEMBER
from hasys.api.schema.errors import Denied
from hasys.api.schema.kinds import MEMBER_KINDS, Ref
from hasys.model.errors import Refused, Unavailable, Unknown
from hasys.v1 import api_pb2
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

_UNKNOWN_KIND_PATTERN = re.compile(r"kind '(\w+)' is unknown")
MAX_INTERVAL_FACTOR = 8
"""So many times the pause that the leader asked for, while reports get no answer."""
REMOVED_RETRY_SECONDS = 5.0
"""Seconds between two attempts of an agent whose node was removed: it may be added again."""
WATCHED_KINDS = ("Group", "Node", "Fencing", "Cluster", "Event", *MEMBER_KINDS)


@dataclass(frozen=True, slots=True)
class WatchBatch:
    """Changes that belong together, in order."""

    changes: Sequence[tuple[pb.Object, bool]] = ()
    """Objects as they are now, or (True) as they were before they were deleted."""
    synced: bool = False
    """With this batch the picture is complete; comes again after each full list."""
    events: Sequence[pb.Event] = ()
    """What was recorded; with the first picture also what had been before."""


async def merge_initial_listing(batches: AsyncIterator[WatchBatch]) -> AsyncIterator[WatchBatch]:
    """Join the batches of the initial listing into one, and pass on the later ones unchanged.

    Until the listing is complete, the agent may work from the objects on its disk. The two must never be mixed.
    """
    listing: list[tuple[pb.Object, bool]] | None = []
    async for batch in batches:
        if listing is None:
            yield batch
            continue
        listing += batch.changes
        if batch.synced:
            complete, listing = WatchBatch(listing, synced=True), None
            yield complete


@dataclass(frozen=True, slots=True)
class AgentReport:
    """What this node observed."""

    statuses: dict[Ref, pb.ResourceStatus] = field(default_factory=dict)
    events: tuple[pb.Event, ...] = ()
    monitor_results: dict[Ref, mpb.MonitorResult] = field(default_factory=dict)
    """What monitors found."""
    replicas: dict[Ref, pb.CopyStatus] = field(default_factory=dict)
    """How this node's copies of databases are."""
    metrics: mpb.NodeFigures | None = None
    """For the leader's memory alone."""
    runs: tuple[api_pb2.RunReport, ...] = ()
    drills: tuple[pb.DrillReport, ...] = ()


class StoreClient:
    """Agents keep to their own node's server while it answers."""

    def __init__(self, client: Client, node: str) -> None:
        self._client = client
        self._node = node
        self._is_removed = False
        self.metrics_interval = 0.0
        """Least seconds between two reports of figures, as the leader asked last."""

    async def watch(self) -> AsyncIterator[WatchBatch]:
        """Groups and resources: what there is, ``synced``, then each change, until cancelled. Survives lost servers by
        itself; after a full list anew it tells the differences."""
        kinds = list(WATCHED_KINDS)
        while True:
            try:
                async for response in self._watch(kinds):
                    yield to_batch(response)
                return
            except Refused as e:
                # a leader of the version before, during an upgrade: what it does not know it cannot hold either
                unknown = _UNKNOWN_KIND_PATTERN.search(str(e))
                if unknown is None or unknown[1] not in kinds:
                    raise
                log.warning("the leader's version knows no kind %s: left out until this agent restarts", unknown[1])
                kinds.remove(unknown[1])

    def set_servers(self, servers: Sequence[str]) -> None:
        """Ask these servers (``IP:PORT``) from now on: the members changed."""
        self._client.set_servers(servers)

    async def watch_operations(self) -> AsyncIterator[pb.Operation]:
        """Every operation as it is now, and again whenever it changes; until cancelled."""
        async for response in self._watch(["Operation"]):
            for change in response.changes:
                if change.type != api_pb2.WatchResponse.DELETED and change.object.HasField("operation"):
                    yield change.object.operation

    async def _watch(self, kinds: Sequence[str]) -> AsyncIterator[api_pb2.WatchResponse]:
        """The client's watch. While this node is no member it waits, instead of an agent that ends again and again."""
        while True:
            try:
                async for response in self._client.watch(kinds, node=self._node):
                    self._set_removed(removed=False)
                    yield response
                return
            except Denied as e:
                if NOT_A_MEMBER not in str(e):
                    raise
            self._set_removed(removed=True)
            await anyio.sleep(REMOVED_RETRY_SECONDS)

    def _set_removed(self, *, removed: bool) -> None:
        if removed and not self._is_removed:
            log.error(
                "%s is no member of the cluster any more: stop hasys here and remove its folder, or add it again",
                self._node,
            )
        elif self._is_removed and not removed:
            log.warning("%s is a member of the cluster again", self._node)
        self._is_removed = removed

    async def get_group(self, name: str) -> pb.Group:
        """As the store has it now. Raises ``HasysError``."""
        return (await self._client.get("Group", name)).group

    async def change_copies(self, request: api_pb2.ChangeCopiesRequest) -> pb.Copies:
        """Ask for a change of which copies of a database may take over; raises ``HasysError``."""
        return await self._client.change_copies(request)

    async def change_copy_set(
        self, request: api_pb2.ChangeCopySetRequest, timeout: float
    ) -> api_pb2.ChangeCopySetResponse:
        """Ask for a change of which copies of a group's directories have everything; raises ``HasysError``."""
        return await self._client.change_copy_set(request, timeout=timeout)

    async def save_file(self, request: api_pb2.SaveFileRequest) -> None:
        """See :meth:`Client.save_file`."""
        await self._client.save_file(request)

    async def report(self, report: AgentReport) -> Sequence[str]:
        """Write statuses and events. Returns what was refused, one line each; raises ``HasysError``."""
        statuses = [api_pb2.StatusReport(key=ref.key(), status=status) for ref, status in report.statuses.items()]
        results = [
            api_pb2.MonitorReport(key=ref.key(), result=result) for ref, result in report.monitor_results.items()
        ]
        replicas = [api_pb2.CopyReport(key=ref.key(), status=status) for ref, status in report.replicas.items()]
        try:
            response = await self._client.report(
                self._node, statuses, report.events, runs=report.runs, results=results, copies=replicas,
                drills=report.drills, figures=report.metrics,
            )  # fmt: skip
        except (Unavailable, Unknown):  # a leader that is behind cannot ask for fewer: its answers come too late
            self.metrics_interval = min(2 * self.metrics_interval, MAX_INTERVAL_FACTOR * self._client.spread)
            raise
        self.metrics_interval = self._client.spread = response.pause
        return list(response.refused)


def to_batch(response: api_pb2.WatchResponse) -> WatchBatch:
    """One answer of the watch, in its order."""
    types = api_pb2.WatchResponse
    object_types = (types.ADDED, types.MODIFIED, types.DELETED)
    objects = [
        change
        for change in response.changes
        if change.type in object_types and change.object.WhichOneof("kind") != "event"
    ]
    return WatchBatch(
        changes=[(change.object, change.type == types.DELETED) for change in objects],
        synced=any(change.type == types.SYNCED for change in response.changes),
        events=[
            change.object.event
            for change in response.changes
            if change.type == types.ADDED and change.object.HasField("event")
        ],
    )
