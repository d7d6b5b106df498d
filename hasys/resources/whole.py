"""Which copies of a replicated volume are whole, as the store remembers it: the group goes to no other.

DRBD forgets. A copy that lost the other one, or was off meanwhile, takes itself for the latest. DRBD's own remedy is a
handler that marks that copy (``fence-peer``), which needs a way to its node at the moment when there is none. The store
needs a majority alone, and whoever runs the group has one.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Protocol

import anyio

from hasys.model.copies import Change, Lead, Pair
from hasys.model.drbd import Volume
from hasys.model.errors import HasysError, NotFound, Refused
from hasys.postgresql.port import ReplicaRecordStore
from hasys.resources.port import ResourceInstance

STORE_TIMEOUT_SECONDS = 3.0
"""Seconds for the store to answer. By an operator's word a group runs without a majority, and nothing is recorded."""
RETRY_SECONDS = 0.1
"""Seconds until it is asked again."""


class VolumeRecord(Protocol):
    """The store's record of one volume."""

    def record_store(self, epoch: int) -> ReplicaRecordStore: ...

    def other_nodes(self) -> Sequence[str]: ...


class InSyncRecorder:
    """Told by the node that has the volume."""

    def __init__(self, instance: ResourceInstance, uid: str, volume_record: VolumeRecord) -> None:
        """``uid``: of the resource. One that is made anew under an old name has a history of its own."""
        self._instance, self._uid = instance, uid
        self._volume_record, self._store = volume_record, volume_record.record_store(instance.epoch)

    @property
    def in_sync_peer(self) -> str:
        """The other node that may take over, as last recorded; "" none."""
        return self._store.record.partner

    async def update(self, volume: Volume) -> None:
        """Record what differs, unless the store is silent. Raises :class:`Refused`: another copy counts, not this."""
        with anyio.move_on_after(STORE_TIMEOUT_SECONDS):
            while not await self._try_update(volume):  # noqa: ASYNC110  nobody tells
                await anyio.sleep(RETRY_SECONDS)

    async def _try_update(self, volume: Volume) -> bool:
        generation = self._store.record.generation
        try:
            for change in self._required_changes(volume):
                await self._store.apply(change)
        except NotFound:  # a store of an earlier version, or the resource is gone
            return True
        except Refused:
            record = self._store.record
            if not record.can_serve(self._instance.node):
                raise
            return record.generation == generation  # an operator's word gave it the group, which the store learns later
        except HasysError:
            return False
        return True

    def _required_changes(self, volume: Volume) -> Iterator[Change]:
        others, record = self._volume_record.other_nodes(), self._store.record
        system = self._uid if len(others) == 1 else ""  # of three copies one record cannot tell
        if not system and not record.system:
            return
        if (record.system, record.primary, record.epoch) != (system, self._instance.node, self._instance.epoch):
            yield Lead(record.number, system, 0)
        in_sync = any(peer.is_in_sync for peer in volume.replicas)
        in_sync_peer = others[0] if system and in_sync else ""
        if self._store.record.partner != in_sync_peer:
            yield Pair(in_sync_peer, 0)
