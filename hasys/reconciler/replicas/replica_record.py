"""Read and change the store's record of which replicas of a resource may take over."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict

from hasys.api.schema.kinds import Ref
from hasys.conversion.records import replica_record_of
from hasys.model.database_replica_record import Change, ReplicaRecord
from hasys.model.errors import Refused
from hasys.model.major_version_change import VersionChangeRequest
from hasys.model.placement_records import RECOVERY_JUMP
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.cluster.store_client import StoreClient
from hasys.resources.postgresql.interfaces import ReplicaRecordStore
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb


class ReplicaRecordClient:
    """This node's access to the store's record of which replicas of one resource may take over."""

    def __init__(self, node: str, cache: ObjectCache, store: StoreClient, ref: Ref) -> None:
        self.ref = ref
        self._node, self._cache, self._store = node, cache, store
        self._latest = ReplicaRecord()
        """The latest record that this node has seen. A response from the store can be newer than the cache."""
        self._version_range = 0

    @property
    def record(self) -> ReplicaRecord:
        """The latest record that this node knows."""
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

    async def request_change(self, change: Change | VersionChangeRequest, epoch: int) -> ReplicaRecord:
        """Request a change to the record under ``epoch``. See
        :class:`hasys.resources.postgresql.interfaces.ReplicaRecordStore`.
        """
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
        records = group.status.copies
        return replica_record_of(records[self.ref.name]) if self.ref.name in records else ReplicaRecord()


class _EpochRecordStore:
    """The replica record of one resource, bound to one epoch."""

    def __init__(self, client: ReplicaRecordClient, epoch: int) -> None:
        self._client, self.epoch = client, epoch

    @property
    def record(self) -> ReplicaRecord:
        return self._client.record

    async def apply(self, change: Change) -> ReplicaRecord:
        return await self._client.request_change(change, self.epoch)
