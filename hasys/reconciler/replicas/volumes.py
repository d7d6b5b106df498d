"""Keep the replica records of this node's DRBD volumes.

In a pair, the primary owns the record as that of a database does, so that it can drop a lost peer without the store.
The Standby keeps a copy too, and answers requests for it.
"""

from collections.abc import Callable
from contextlib import suppress

from anyio.abc import TaskGroup

from hasys.api.schema.kinds import Resource
from hasys.config import ALONE_ALLOWED
from hasys.model.database_replica_record import Change, Lead, Pair, ReplicaRecord, Seal
from hasys.model.errors import HasysError
from hasys.model.major_version_change import VersionChangeRequest
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.cluster.store_client import StoreClient
from hasys.reconciler.replicas.interfaces import can_own_record
from hasys.reconciler.replicas.replica_record import ReplicaRecordClient
from hasys.reconciler.replicas.two_node_record_keeper import TwoNodeContext
from hasys.v1 import objects_pb2 as pb


class VolumeRecord(ReplicaRecordClient):
    """The replica record of one volume. See :class:`hasys.resources.volume.in_sync_replicas.VolumeRecordStore`."""

    _LOCAL_CHANGES = (Lead, Pair, Seal)

    def __init__(
        self,
        node: str,
        cache: ObjectCache,
        store: StoreClient,
        tasks: TaskGroup,
        two_nodes: TwoNodeContext,
        volume: Resource,
        is_mounted: Callable[[Resource], bool],
    ) -> None:
        super().__init__(node, cache, store, tasks, two_nodes, volume)
        self.volume, self._is_mounted, self._leader_uptime = volume, is_mounted, two_nodes.leader_uptime
        self._get_mode, self._is_closed = two_nodes.get_mode, False

    def _is_promoted(self) -> bool:
        return self._is_mounted(self.volume)

    def _on_event(self, reason: str, cause: str) -> None:
        """Report nothing. DRBD keeps both sides of a split brain, and ``VolumeWatch`` reports it."""

    def _adapt(self, stored: ReplicaRecord) -> ReplicaRecord:
        return stored.for_volume(self.uid)

    def _needs_keeper(self) -> bool:
        return not self._is_closed and super()._needs_keeper() and can_own_record(self._cache, self.volume)

    def close(self) -> None:
        """Remove this node's copy of the record, because the node no longer has the volume."""
        self._is_closed = True
        self.update_keeper()

    @property
    def is_owned(self) -> bool:
        return super()._may_change_alone() and bool(self.record.owner)

    @property
    def is_undisputed(self) -> bool:
        return self.keeper is not None and self.keeper.is_confirmed_owner and self._get_mode().policy != ALONE_ALLOWED

    def _may_change_alone(self) -> bool:
        return self.is_owned

    @property
    def is_known_to_store(self) -> bool:
        """Whether the store has every change that this node has made to the record, and a primary here owns it."""
        if self.keeper is None:
            return True
        return self.keeper.is_known_to_store and (self.record.owner == self._node or not self._is_promoted())

    async def acquire(self, epoch: int, on_wait: Callable[[str], None]) -> None:
        self.update_keeper()
        if self.keeper is not None:
            await self.keeper.acquire(epoch, on_wait, is_running=self._is_promoted())

    async def request_ownership(self) -> None:
        self.update_keeper()  # The cluster level may have risen.
        is_assigned = self._cache.groups.get(self.ref.group, pb.Group()).status.assignment.node == self._node
        is_settled = self._node in (self.record.owner, self.record.requester)
        if self.keeper is not None and is_assigned and not is_settled and self._leader_uptime():
            with suppress(HasysError):  # The next check asks again.
                await self.keeper.synchronize(request=True)

    async def request_change(self, change: Change | VersionChangeRequest, epoch: int) -> ReplicaRecord:
        record = await super().request_change(change, epoch)
        if (keeper := self.keeper) is not None and self.is_owned and not record.partner and self._leader_uptime():
            # Perhaps only DRBD's link has failed. Without an arbiter, nothing else would tell the other node not to
            # take over. When a second write is acknowledged, that node's store has applied the first.
            try:
                await keeper.synchronize()
                await keeper.synchronize(always_write=True)
            except HasysError:
                if self._leader_uptime():
                    raise
            keeper.check_is_owner()
        return record
