"""Read and change the record of which replicas of a resource may take over: in the store, or in a pair's own copy."""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import asdict

from anyio.abc import TaskGroup

from hasys.api.schema.kinds import Resource
from hasys.config.state import records
from hasys.conversion.records import replica_record_of
from hasys.model.database_replica_record import Begin, Change, Lead, Pair, Replace, ReplicaRecord
from hasys.model.errors import Refused
from hasys.model.major_version_change import VersionChangeRequest
from hasys.model.placement_records import RECOVERY_JUMP
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.cluster.store_client import StoreClient
from hasys.reconciler.groups.fence_plan_builder import ref_of
from hasys.reconciler.replicas.two_node_record_file import record_path
from hasys.reconciler.replicas.two_node_record_keeper import TwoNodeContext, TwoNodeRecordKeeper
from hasys.resources.postgresql.interfaces import ReplicaRecordStore
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb


class ReplicaRecordClient:
    """This node's access to one replica record: through a keeper in a pair, and otherwise through the store."""

    _LOCAL_CHANGES: tuple[type[Change], ...] = (Begin, Lead, Pair, Replace)
    """The changes that the owner makes without the store."""

    def __init__(
        self,
        node: str,
        cache: ObjectCache,
        store: StoreClient,
        tasks: TaskGroup,
        two_nodes: TwoNodeContext | None,
        resource: Resource,
    ) -> None:
        self.ref = ref_of(resource)
        self._node, self._cache, self._store = node, cache, store
        self._latest = ReplicaRecord()
        """The latest record that this node has seen. A response from the store can be newer than the cache."""
        self._version_range = 0
        self.uid = resource.metadata.uid
        self.keeper: TwoNodeRecordKeeper | None = None
        """The keeper of this node's copy of the record, in a cluster of two nodes without a witness."""
        self._tasks, self._two_nodes, self._resource = tasks, two_nodes, resource
        self._may_have_leftover = True

    def _is_promoted(self) -> bool:
        """Return whether the local replica is the primary."""
        return False

    def _on_event(self, reason: str, cause: str) -> None:
        """Handle an event of the keeper."""

    def _adapt(self, stored: ReplicaRecord) -> ReplicaRecord:
        """Return the store's record as the keeper should see it."""
        return stored

    def _needs_keeper(self) -> bool:
        return self._two_nodes is not None and self._two_nodes.get_mode().may_have_tokens

    def update_keeper(self) -> None:
        """Start or end the keeper, according to the node's mode."""
        two_nodes, is_needed = self._two_nodes, self._needs_keeper()
        if two_nodes is not None and is_needed and self.keeper is None:
            self.keeper = TwoNodeRecordKeeper(
                self._node, self._resource, self._cache, self._store, two_nodes, self._is_promoted, self._on_event,
                self._adapt,
            )  # fmt: skip
            self._tasks.start_soon(self.keeper.run)
        elif not is_needed and self.keeper is not None:
            self._tasks.start_soon(self.keeper.close)
            self.keeper = None
        elif two_nodes is not None and not is_needed and self._may_have_leftover:
            self._may_have_leftover = False
            with suppress(OSError):  # If a crash has left a copy, the next keeper would publish its outdated changes.
                records.remove(record_path(two_nodes.data_dir, self._resource))

    @property
    def record(self) -> ReplicaRecord:
        """The latest record that this node knows."""
        if self.keeper is not None:
            return self.keeper.record
        group = self._cache.groups.get(self.ref.group)
        stored = ReplicaRecord() if group is None else self._extract_record(group)
        if group is not None and group.metadata.resource_version // RECOVERY_JUMP != self._version_range:
            self._version_range = group.metadata.resource_version // RECOVERY_JUMP
            if stored.primary != self._latest.primary:  # The generations of two survivors cannot be compared.
                self._latest = stored
        self._latest = max(stored, self._latest, key=lambda record: record.generation)
        return self._latest

    def load_from_earlier_group(self, group: pb.Group) -> None:
        """Take the record from an earlier version of the group, which the store may no longer have."""
        self._latest = self._extract_record(group)

    def record_store(self, epoch: int) -> ReplicaRecordStore:
        """Return a view of the record whose changes are made under ``epoch``."""
        return _EpochRecordStore(self, epoch)

    def other_nodes(self) -> Sequence[str]:
        """Return the names of the group's other nodes."""
        group = self._cache.groups.get(self.ref.group)
        return [node.name for node in group.spec.nodes if node.name != self._node] if group is not None else []

    def _may_change_alone(self) -> bool:
        return self.keeper is not None and self.keeper.may_change_alone

    async def request_change(self, change: Change | VersionChangeRequest, epoch: int) -> ReplicaRecord:
        """Request a change to the record under ``epoch``. See
        :class:`hasys.resources.postgresql.interfaces.ReplicaRecordStore`.
        """
        if (keeper := self.keeper) is None:
            return await self._request_from_store(change, epoch)
        if isinstance(change, self._LOCAL_CHANGES) and self._may_change_alone():
            return await keeper.apply(change, epoch)
        await keeper.synchronize()  # Every other change needs a majority.
        await self._request_from_store(change, epoch)
        await keeper.synchronize()
        return self.record

    async def _request_from_store(self, change: Change | VersionChangeRequest, epoch: int) -> ReplicaRecord:
        kind = type(change).__name__
        body = getattr(api_pb2.ChangeCopiesRequest, kind)(**asdict(change))
        request = api_pb2.ChangeCopiesRequest(
            node=self._node, group=self.ref.group, name=self.ref.name, epoch=epoch,
            generation=self.record.generation, **{kind.lower(): body},
        )  # fmt: skip
        try:
            self._latest = replica_record_of(await self._store.change_copies(request))
        except Refused:
            self._latest = self._extract_record(await self._store.get_group(self.ref.group))
            raise
        return self._latest

    def _extract_record(self, group: pb.Group) -> ReplicaRecord:
        copies = group.status.copies
        return replica_record_of(copies[self.ref.name]) if self.ref.name in copies else ReplicaRecord()


class _EpochRecordStore:
    """The replica record of one resource, bound to one epoch."""

    def __init__(self, client: ReplicaRecordClient, epoch: int) -> None:
        self._client, self.epoch = client, epoch

    @property
    def record(self) -> ReplicaRecord:
        return self._client.record

    async def apply(self, change: Change) -> ReplicaRecord:
        return await self._client.request_change(change, self.epoch)
