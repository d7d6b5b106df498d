"""Record in the store which replicas of a ReplicatedVolume are in sync. The group moves only to those.

DRBD alone cannot know this. A replica that lost its peer, or was powered off, considers itself up to date. DRBD's
remedy is the ``fence-peer`` handler, which marks that replica as outdated but must reach its node exactly when that
node is unreachable. The store needs only a majority, which the node that runs the group has.

Likewise, a disk that fails cannot note that it has missed writes, and may work again after a reboot. A Primary that
continues on its peer's disk therefore seals the record, until its own disk is up to date again.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Protocol

import anyio

from hasys.model.database_replica_record import Change, Lead, Pair, Seal
from hasys.model.drbd_status import FAILED_DISK_STATES, UP_TO_DATE, Volume
from hasys.model.errors import HasysError, NotFound, Refused
from hasys.resources.driver import ResourceInstance
from hasys.resources.postgresql.interfaces import ReplicaRecordStore

STORE_TIMEOUT_SECONDS = 3.0
"""The timeout for the store. Under a quorum override a group runs without a majority, and nothing is recorded."""
RETRY_SECONDS = 0.1
"""The delay before a request to the store is retried."""


class VolumeRecordStore(Protocol):
    """Access to the store's replica record for one volume."""

    def record_store(self, epoch: int) -> ReplicaRecordStore: ...

    def other_nodes(self) -> Sequence[str]: ...


class InSyncRecorder:
    """The writer of a volume's replica record, used by the node on which the volume is Primary."""

    def __init__(self, instance: ResourceInstance, uid: str, volume_record: VolumeRecordStore) -> None:
        """Create the recorder. The resource's ``uid`` gives a resource that is recreated under an old name a new
        history.
        """
        self._instance, self._uid = instance, uid
        self._volume_record, self._store = volume_record, volume_record.record_store(instance.epoch)
        self.relies_on_peer = False
        """Whether the local disk has failed while the peer was in sync. No write succeeds without that peer then."""

    @property
    def in_sync_peer(self) -> str:
        """The other node that may take over according to the last record, or "" if there is none."""
        return self._store.record.partner

    @property
    def has_missed_writes(self) -> bool:
        """Whether the record says that the local disk had failed, and that only the peer has the writes since."""
        record = self._store.record
        return record.sealed and (record.system, record.primary) == (self._uid, self._instance.node)

    async def update(self, volume: Volume) -> None:
        """Record in the store any change in which DRBD replicas are in sync, unless the store times out.

        Raise :class:`Refused` if another replica is authoritative.
        """
        had_complete_peer = self.relies_on_peer or self.has_missed_writes
        has_complete_peer = had_complete_peer or any(peer.is_in_sync for peer in volume.replicas)
        is_catching_up = self.has_missed_writes and volume.disk != UP_TO_DATE
        self.relies_on_peer = has_complete_peer and (volume.disk in FAILED_DISK_STATES or is_catching_up)
        with anyio.move_on_after(STORE_TIMEOUT_SECONDS):
            while not await self._try_update_replica_record(volume):  # noqa: ASYNC110  # There is no event to wait for.
                await anyio.sleep(RETRY_SECONDS)

    async def _try_update_replica_record(self, volume: Volume) -> bool:
        """Send the required changes once. Return False if the attempt should be repeated."""
        generation = self._store.record.generation
        try:
            for change in self._required_changes(volume):
                await self._store.apply(change)
        except NotFound:  # The store has an earlier version, or the resource is gone.
            return True
        except Refused:
            record = self._store.record
            if not record.can_serve(self._instance.node):
                raise
            return record.generation == generation  # The store learns of a quorum override only later.
        except HasysError:
            return False
        return True

    def _required_changes(self, volume: Volume) -> Iterator[Change]:
        others, record = self._volume_record.other_nodes(), self._store.record
        system = self._uid if len(others) == 1 else ""  # One record cannot describe three replicas.
        if not system and not record.system:
            return
        is_leading = (record.system, record.primary, record.epoch) == (
            system,
            self._instance.node,
            self._instance.epoch,
        )
        if not is_leading or (record.sealed and volume.disk == UP_TO_DATE):
            yield Lead(record.number, system, 0)
        in_sync = self.relies_on_peer or any(peer.is_in_sync for peer in volume.replicas)
        in_sync_peer = others[0] if system and in_sync else ""
        if self._store.record.partner != in_sync_peer:
            yield Pair(in_sync_peer, 0)
        if in_sync_peer and self.relies_on_peer and not self._store.record.sealed:
            yield Seal()
