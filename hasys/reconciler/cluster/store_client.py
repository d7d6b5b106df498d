"""The agent's client for the store API."""

import logging
from collections.abc import AsyncIterator, Sequence
from dataclasses import field

import anyio
from google.protobuf.message import Message

from hasys.api.client import Client
from hasys.api.schema.errors import NotAMember, UnknownKind
from hasys.api.schema.kinds import MEMBER_KINDS, Ref
from hasys.api.schema.prose_fields import clear_codes_if_too_large, set_prose
from hasys.model.errors import Unavailable, Unknown
from hasys.model.log_format import escape_to_one_line
from hasys.model.value_class import value_class
from hasys.reconciler.cluster.in_memory_object_cache import WatchBatch
from hasys.store.limits import MAX_REPORTED_EVENT_BYTES
from hasys.v1 import api_pb2
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

MAX_INTERVAL_FACTOR = 8
"""While reports go unanswered, their interval grows to at most this multiple of the one the leader requested."""
REMOVED_RETRY_SECONDS = 5.0
"""The delay between connection attempts after this node was removed from the cluster. It may be added again."""
WATCHED_KINDS = ("Group", "Node", "Fencing", "Cluster", "Event", *MEMBER_KINDS)
MAX_MESSAGE_CHARS = 1_024
"""The length to which the leader truncates a reported message."""

POLICY_TIMEOUT_SECONDS = 3.0
PROMOTION_TIMEOUT_SECONDS = 3.0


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


@value_class
class AgentReport:
    """The observations that this node sends to the store in one request."""

    statuses: dict[Ref, pb.ResourceStatus] = field(default_factory=dict)
    events: tuple[pb.Event, ...] = ()
    monitor_results: dict[Ref, mpb.MonitorResult] = field(default_factory=dict)
    """The results of monitors."""
    replicas: dict[Ref, pb.CopyStatus] = field(default_factory=dict)
    """The status of this node's replicas."""
    metrics: mpb.NodeFigures | None = None
    """Live metrics, which the leader keeps only in memory."""
    runs: tuple[api_pb2.RunReport, ...] = ()
    drills: tuple[pb.DrillReport, ...] = ()


class StoreClient:
    """Reads from and writes to the store. It uses this node's own server for as long as that server responds."""

    def __init__(self, client: Client, node: str) -> None:
        self._client = client
        self._node = node
        self._is_removed = False
        self.metrics_interval = 0.0
        """The minimum number of seconds between two metrics reports, as last requested by the leader."""

    async def watch(self) -> AsyncIterator[WatchBatch]:
        """Yield the initial listing, ending with a ``synced`` batch, and then every change until cancelled.

        The watch survives the loss of a server. After a relist, it yields the differences.
        """
        kinds = list(WATCHED_KINDS)
        while True:
            try:
                async for response in self._watch(kinds):
                    yield to_batch(response)
                return
            except UnknownKind as e:
                # During an upgrade the leader may run the previous version. It cannot have objects of a kind that it
                # does not know, so that kind can be omitted.
                if e.kind not in kinds:
                    raise
                log.warning(
                    "the leader's version does not support kind %s; not watching it until this agent restarts", e.kind
                )
                kinds.remove(e.kind)

    def set_servers(self, servers: Sequence[str]) -> None:
        """Use these servers (``IP:PORT``) from now on. Call this when the membership changes."""
        self._client.set_servers(servers)

    async def watch_operations(self) -> AsyncIterator[pb.Operation]:
        """Yield every existing operation, and yield it again whenever it changes, until cancelled."""
        async for response in self._watch(["Operation"]):
            for change in response.changes:
                if change.type != api_pb2.WatchResponse.DELETED and change.object.HasField("operation"):
                    yield change.object.operation

    async def _watch(self, kinds: Sequence[str]) -> AsyncIterator[api_pb2.WatchResponse]:
        """Watch the given kinds, retrying while this node is not a member so that the agent does not crash-loop."""
        while True:
            try:
                async for response in self._client.watch(kinds, node=self._node):
                    self._set_removed_from_cluster(removed=False)
                    yield response
                return
            except NotAMember:
                self._set_removed_from_cluster(removed=True)
            await anyio.sleep(REMOVED_RETRY_SECONDS)

    def _set_removed_from_cluster(self, *, removed: bool) -> None:
        """Record whether this node has been removed from the cluster, and log each transition."""
        if removed and not self._is_removed:
            log.error(
                (
                    "%s is no longer a member of the cluster; stop hasys on this node and remove its "
                    "directory, or add it again"
                ),
                self._node,
            )
        elif self._is_removed and not removed:
            log.warning("%s is a member of the cluster again", self._node)
        self._is_removed = removed

    async def get_group(self, name: str) -> pb.Group:
        """Read a group from the store, bypassing the cache. Raises ``HasysError``."""
        return (await self._client.get("Group", name)).group

    async def fetch_status(self) -> api_pb2.StatusResponse:
        """Return the status without waiting for a leader. Raises ``HasysError``."""
        request = api_pb2.StatusRequest(no_wait=True)
        return await self._client.call("/hasys.v1.Status/Get", request, api_pb2.StatusResponse, POLICY_TIMEOUT_SECONDS)

    async def create_operation(self, spec: pb.OperationSpec) -> pb.Operation:
        """Request an operation for this node. Raises ``HasysError``."""
        return await self._client.create_operation(spec)

    async def change_copies(self, request: api_pb2.ChangeCopiesRequest) -> pb.Copies:
        """Request a change to the set of database replicas that may take over. Raises ``HasysError``."""
        return await self._client.change_copies(request)

    async def change_copy_set(
        self, request: api_pb2.ChangeCopySetRequest, timeout: float
    ) -> api_pb2.ChangeCopySetResponse:
        """Request a change to the in-sync set of a group's directories. Raises ``HasysError``."""
        return await self._client.change_copy_set(request, timeout=timeout)

    async def change_promotion(self, request: api_pb2.ChangePromotionRequest) -> api_pb2.ChangePromotionResponse:
        """Request a change to the shared state of a promotable resource. Raises ``HasysError``."""
        path, response_type = "/hasys.v1.Resources/ChangePromotion", api_pb2.ChangePromotionResponse
        return await self._client.call(path, request, response_type, PROMOTION_TIMEOUT_SECONDS, changes=True)

    async def confirm_policy_step(self, request: api_pb2.ConfirmPolicyStepRequest) -> None:
        """Report this node's progress in a policy change. Raises ``HasysError``."""
        path = "/hasys.v1.Resources/ConfirmPolicyStep"
        await self._client.call(path, request, api_pb2.ConfirmPolicyStepResponse, POLICY_TIMEOUT_SECONDS, changes=True)

    async def report_adoption(self, request: api_pb2.ReportAdoptionRequest) -> None:
        """Report this node's progress in an adoption. Raises ``HasysError``."""
        path = "/hasys.v1.Adoptions/Report"
        await self._client.call(path, request, api_pb2.ReportAdoptionResponse, POLICY_TIMEOUT_SECONDS, changes=True)

    async def report_backups(self, group: str, status: pb.GroupBackupStatus) -> None:
        """Store the status of a group's backups. Raises ``HasysError``."""
        path, request = "/hasys.v1.Resources/Report", api_pb2.ReportRequest(node=self._node, backups={group: status})
        await self._client.call(path, request, api_pb2.ReportResponse, POLICY_TIMEOUT_SECONDS, changes=True)

    async def report_restore(self, group: str, status: pb.RestoreStatus) -> None:
        """Store the status of a group's restore. Raises ``HasysError``."""
        path, request = "/hasys.v1.Resources/Report", api_pb2.ReportRequest(node=self._node, restores={group: status})
        await self._client.call(path, request, api_pb2.ReportResponse, POLICY_TIMEOUT_SECONDS, changes=True)

    async def report_divergence(self, group: str, writes: Sequence[pb.DivergedWrites]) -> None:
        """Add diverged writes to the status of a group. A leader of 0.6.0 ignores them. Raises ``HasysError``."""
        path, report = "/hasys.v1.Resources/Report", api_pb2.DivergenceReport(writes=writes)
        request = api_pb2.ReportRequest(node=self._node, divergences={group: report})
        await self._client.call(path, request, api_pb2.ReportResponse, POLICY_TIMEOUT_SECONDS, changes=True)

    async def report_ended_refusal(self, group: str, epoch: int) -> None:
        """Report that the cause of a refused start has ended. Raises ``HasysError``."""
        path = "/hasys.v1.Resources/Report"
        request = api_pb2.ReportRequest(node=self._node, ended_refusals={group: epoch})
        await self._client.call(path, request, api_pb2.ReportResponse, POLICY_TIMEOUT_SECONDS, changes=True)

    async def save_file(self, request: api_pb2.SaveFileRequest) -> None:
        """Save a file in the store. See :meth:`Client.save_file`."""
        await self._client.save_file(request)

    async def exchange_facts(self, request: api_pb2.ExchangeFactsRequest) -> api_pb2.ExchangeFactsResponse:
        """Send facts for the comparison of nodes. See :meth:`Client.exchange_facts`."""
        return await self._client.exchange_facts(request)

    async def report(self, report: AgentReport) -> Sequence[str]:
        """Send a report and return one line for each item that the store refused. Raises ``HasysError``."""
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
        except Unavailable, Unknown:  # An overloaded leader responds too late to slow us down.
            self.metrics_interval = min(2 * self.metrics_interval, MAX_INTERVAL_FACTOR * self._client.spread)
            raise
        self.metrics_interval = self._client.spread = response.pause
        return list(response.refused)


def set_reported_prose(message: Message, /, **texts: str) -> None:
    """Set human-readable fields of a report item, and their message codes, in the form that the leader stores.

    An older leader escapes and truncates the texts without updating the codes, which would then no longer match. It
    also counts the codes against the size limit of an event, so a large event is sent without them.
    """
    set_prose(message, **{name: escape_to_one_line(text)[:MAX_MESSAGE_CHARS] for name, text in texts.items()})
    if isinstance(message, pb.Event):
        clear_codes_if_too_large(message, MAX_REPORTED_EVENT_BYTES)


def to_batch(response: api_pb2.WatchResponse) -> WatchBatch:
    """Convert a watch response to a batch, preserving the order of its changes."""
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
