"""Record in the store which replicas of a ReplicatedVolume are in sync. The group moves only to those.

DRBD alone cannot know this. A replica that lost its peer, or was powered off, considers itself up to date. DRBD's
usual remedy marks that replica as outdated, but must reach its node exactly when that node is unreachable. The store
needs only a majority, which the node that runs the group has. In a pair, that node owns the record instead
(:mod:`hasys.reconciler.kinds.replicated_volume`). Until a change is stored, a hold keeps DRBD from continuing alone
(:mod:`hasys.model.drbd_fencing`).

Likewise, a disk that fails cannot note that it has missed writes, and may work again after a reboot. A Primary that
continues on its peer's disk therefore seals the record, until its own disk is up to date again.
"""

from collections.abc import Awaitable, Callable, Iterator, Sequence
from typing import Protocol

import anyio

from hasys.linux.disks.device import WriteHold
from hasys.model.coded_messages import msg
from hasys.model.database_replica_record import Change, Lead, Pair, Seal
from hasys.model.drbd_status import FAILED_DISK_STATES, UP_TO_DATE, Volume
from hasys.model.errors import HasysError, NotFound, Refused
from hasys.resources.driver import ResourceInstance
from hasys.resources.postgresql.interfaces import ReplicaRecordStore
from hasys.util.waiting import Attempts

STORE_TIMEOUT_SECONDS = 3.0
"""The timeout for the store. Under a quorum override a group runs without a majority, and nothing is recorded."""
RETRY_SECONDS = 0.1
"""The delay before a request to the store is retried."""
_HAS_SERVED = 1
"""The ``floor`` that a primary records. A forced failover resets it, also under a leader of an earlier release."""


class VolumeRecordStore(Protocol):
    """Access to the store's replica record for one volume."""

    @property
    def is_owned(self) -> bool:
        """Whether a node of a pair owns the record, so that a change needs no majority."""
        ...

    @property
    def is_undisputed(self) -> bool:
        """Whether the other node of a pair has confirmed this one as the owner, and the policy lets only one serve."""
        ...

    async def acquire(self, epoch: int, on_wait: Callable[[str], None]) -> None:
        """In a pair, wait until this node owns the record. Raise :class:`Refused` if its replica is outdated."""

    async def request_ownership(self) -> None:
        """In a pair, ask for the record without waiting. A volume that was mounted before an upgrade has no owner."""

    def record_store(self, epoch: int) -> ReplicaRecordStore: ...

    def other_nodes(self) -> Sequence[str]: ...


class InSyncRecorder:
    """The writer of a volume's replica record, used by the node on which the volume is Primary."""

    def __init__(
        self,
        instance: ResourceInstance,
        uid: str,
        volume_record: VolumeRecordStore,
        needs_majority: Callable[[], bool] = lambda: True,
    ) -> None:
        """Create the recorder.

        :param uid: the resource's, which gives a resource that is recreated under an old name a new history.
        :param needs_majority: whether this node loses the group without a majority. If not, writes wait only for
            a record that is owned.
        """
        self._needs_majority = needs_majority
        self._may_name_peer = True
        """Whether the store may name the peer, whatever the cached record says. An unanswered request can commit."""
        self.hold_error = ""
        """Why the last update could not place the hold, and so left the peer out of the record."""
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

    @property
    def has_served_alone(self) -> bool:
        """Whether a binding record says that this node was the last to serve, and that it has dropped its peer."""
        record = self._store.record
        return (
            self._has_record
            and (self._needs_majority() or self._volume_record.is_undisputed)
            and (record.system, record.primary, record.floor) == (self._uid, self._instance.node, _HAS_SERVED)
            and not (record.partner or record.sealed)
        )

    async def acquire(self, on_wait: Callable[[str], None]) -> None:
        """Wait until this node may change the record. Raise :class:`Refused` if its replica is outdated.

        Call this before the promotion, which DRBD would take for a split brain even if nothing was written.
        """
        await self._volume_record.acquire(self._instance.epoch, on_wait)
        record, node = self._store.record.for_volume(self._uid), self._instance.node
        if self._needs_majority() and not record.can_serve(node):  # An override cannot change the store's record.
            raise Refused(
                msg(
                    "replica_record.outdated",
                    t"the replica on {node} may be older than the replica on {record.primary}",
                )
            )

    async def update(self, read_status: Callable[[], Awaitable[Volume]], hold: WriteHold) -> tuple[Volume, bool]:
        """Record any change in which replicas are in sync, and keep the hold for as long as the peer may be recorded.

        Return the state of the volume, and whether it may be written. It may not if the store has to confirm a change
        and did not. Raise :class:`Refused` if another replica is authoritative. Calls must not overlap.
        """
        await self._volume_record.request_ownership()
        volume, self.hold_error = await read_status(), ""
        if not (must_wait := self._volume_record.is_owned or self._needs_majority()):
            hold.lift()
        elif self._has_record and _is_peer_in_sync(volume) and not hold.exists():
            try:
                hold.place()
            except OSError as e:
                self.hold_error = msg(
                    "replicated_volume.hold_failed",
                    "cannot create {path}: {error}; the other node cannot take over until that is repaired",
                    path=e.filename,
                    error=e.strerror,
                )
            volume = await read_status()  # DRBD may have continued alone just before the hold existed.
        had_complete_peer = self.relies_on_peer or self.has_missed_writes
        has_complete_peer = had_complete_peer or _is_peer_in_sync(volume)
        is_catching_up = self.has_missed_writes and volume.disk != UP_TO_DATE
        self.relies_on_peer = has_complete_peer and (volume.disk in FAILED_DISK_STATES or is_catching_up)
        is_confirmed = await self._update_replica_record(volume)
        if not self._may_name_peer:
            hold.lift()
        return volume, is_confirmed or not must_wait

    @property
    def _has_record(self) -> bool:
        """Whether the volume has two replicas. One record cannot describe three."""
        return len(self._volume_record.other_nodes()) == 1

    async def _update_replica_record(self, volume: Volume) -> bool:
        """Send the required changes, and return whether the store has confirmed them in time."""
        # An owner waits for its arbiter, which can take longer. An interrupted request would start from the beginning.
        with anyio.move_on_after(None if self._volume_record.is_owned else STORE_TIMEOUT_SECONDS):
            async for _ in Attempts(STORE_TIMEOUT_SECONDS, RETRY_SECONDS):
                generation = self._store.record.generation
                try:
                    for change in self._required_changes(volume):
                        await self._apply(change)
                except NotFound:  # The store has an earlier version, or the resource is gone.
                    self._may_name_peer = False
                    return True
                except Refused:
                    if not self._store.record.can_serve(self._instance.node):
                        raise
                    if self._store.record.generation == generation:  # The group has moved, or runs under an override.
                        return False
                except HasysError:
                    pass
                else:
                    return True
        return False

    async def _apply(self, change: Change) -> None:
        if isinstance(change, Pair) and change.partner:
            self._may_name_peer = True
        self._may_name_peer = bool((await self._store.apply(change)).partner)

    def _required_changes(self, volume: Volume) -> Iterator[Change]:
        others, record = self._volume_record.other_nodes(), self._store.record
        system = self._uid if self._has_record else ""
        if not system and not record.system:
            self._may_name_peer = False
            return
        is_leading = (record.system, record.primary, record.epoch) == (
            system,
            self._instance.node,
            self._instance.epoch,
        )
        if not is_leading or (record.sealed and volume.disk == UP_TO_DATE):
            yield Lead(record.number, system, _HAS_SERVED)
        in_sync = self.relies_on_peer or (_is_peer_in_sync(volume) and not self.hold_error)
        in_sync_peer = others[0] if system and in_sync else ""
        if self._store.record.partner != in_sync_peer or self._may_name_peer != bool(in_sync_peer):
            yield Pair(in_sync_peer, _HAS_SERVED)
        if in_sync_peer and self.relies_on_peer and not self._store.record.sealed:
            yield Seal()


def _is_peer_in_sync(volume: Volume) -> bool:
    return any(peer.is_in_sync for peer in volume.replicas)
