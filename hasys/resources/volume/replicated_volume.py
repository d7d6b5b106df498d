"""Promote and demote the DRBD volume of a ReplicatedVolume, which is mounted while this node holds the group.

Three safeguards apply:

- The grant decides which node may mount the volume at all, as for a SharedDisk (hasys/resources/volume/shared_disk.py),
  and a fence unmounts it.
- The store records which replicas are in sync (hasys/resources/volume/in_sync_replicas.py), and the group moves only to
  one of those. After a lost connection, writes wait for that record (hasys/model/drbd_fencing.py).
- DRBD decides whether the local replica may be used now. It is promoted only with an UpToDate local disk and never by
  force, and DRBD itself refuses while another connected node is Primary.

A fence does not demote the volume, because the guard would need the DRBD tools for that. The agent demotes it during
cleanup, and until then DRBD keeps other nodes from promoting.
"""

from collections.abc import Awaitable, Callable
from functools import partial

import anyio

from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.linux.drbd import VolumeDown
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.drbd_status import CONSISTENT, FAILED_DISK_STATES, OUTDATED, STAND_ALONE, Volume, explain_missed_writes
from hasys.model.errors import HasysError, Refused
from hasys.resources.driver import DriverContext, PermanentError, TemporaryError
from hasys.resources.volume.drbd import DrbdAdmin
from hasys.resources.volume.in_sync_replicas import InSyncRecorder
from hasys.util.waiting import Attempts
from hasys.v1 import objects_pb2

RETRY_SECONDS = 0.5
"""The delay between attempts to promote."""
_UNCONFIRMED = msg(
    "replicated_volume.record_unconfirmed", "the store has not confirmed which replicas are in sync; see 'hasys status'"
)


class DrbdReplica:
    """The local DRBD replica, which a :class:`SharedDiskDriver` promotes before mounting and demotes afterwards."""

    def __init__(
        self,
        context: DriverContext,
        spec: objects_pb2.ReplicatedVolumeSpec,
        drbd: DrbdAdmin,
        recorder: InSyncRecorder | None = None,
        find_refusal: Callable[[], Awaitable[str]] | None = None,
    ) -> None:
        """Create the replica. If ``recorder`` is None, the in-sync replicas are not recorded in the store.

        ``find_refusal`` returns a reason against any promotion that DRBD does not know, or "".
        """
        self._find_refusal = find_refusal
        self._context = context
        self._drbd = drbd
        self._recorder = recorder
        self.resource, self._device = spec.drbd_resource, spec.device
        self._timeout = duration_field_seconds(spec, "promote_timeout")
        self._has_our_handler: bool | None = None
        self._was_suspended_without_hold = False
        self._record_lock = anyio.Lock()

    @property
    def relies_on_peer(self) -> bool:
        """Whether the last check has found that the local disk has failed, and that the peer has every write."""
        return self._recorder is not None and self._recorder.relies_on_peer

    def lift_hold(self) -> None:
        """Let DRBD continue alone without waiting for the record."""
        self._drbd.hold(self._device).lift()

    async def demote(self) -> None:
        """Make the unmounted volume Secondary unless it is down. Raise :class:`TemporaryError` on failure."""
        self.lift_hold()
        try:
            is_primary = (await self._drbd.status(self.resource, self._device)).is_primary
            error = await self._drbd.set_role("secondary", self.resource, self._timeout) if is_primary else ""
        except VolumeDown:
            return
        except HasysError as e:
            raise TemporaryError(str(e)) from None
        if error:
            raise TemporaryError(error)

    async def promote(self, on_wait: Callable[[str], None]) -> None:
        """Promote the volume, reporting transient obstacles to ``on_wait``.

        Raise :class:`PermanentError` on failure.
        """
        await self._check_refusal()  # Before the record is taken from the other node.
        if self._recorder is not None:
            try:
                await self._recorder.acquire(on_wait)
            except Refused as e:
                raise PermanentError(concat(self.resource, ": ", e)) from None
        async for _ in Attempts(self._timeout, RETRY_SECONDS):
            if not (error := await self._try_promote() or await self._try_record_promotion()):
                break
            on_wait(
                msg(
                    "replicated_volume.waiting_to_promote",
                    "waiting to promote {resource}: {reason}",
                    resource=self.resource,
                    reason=error,
                )
            )
        else:
            raise PermanentError(
                msg(
                    "replicated_volume.promote_timeout",
                    "cannot promote {resource} within {seconds:g} s: {error}",
                    resource=self.resource,
                    seconds=self._timeout,
                    error=error,
                )
            )

    async def _check_refusal(self) -> None:
        try:
            refusal = await self._find_refusal() if self._find_refusal is not None else ""
        except (HasysError, OSError) as e:
            refusal = str(e)
        if refusal:
            raise PermanentError(refusal)

    async def _try_record_promotion(self) -> str:
        """Update the record before anything is written that only this replica has. Return the obstacle, or ""."""
        try:
            _, may_write = await self._update_record()
        except HasysError as e:
            raise PermanentError(concat(self.resource, ": ", e)) from None
        if may_write:
            return ""
        await self._check_handler()
        return "" if self._has_our_handler is False else _UNCONFIRMED  # Without it, no other write waits either.

    async def _try_promote(self) -> str:
        """Try once to promote. Return the obstacle, or "" if the volume is Primary.

        Raise :class:`PermanentError` if a retry cannot help.
        """
        try:
            volume = await self._drbd.status(self.resource, self._device)
        except VolumeDown as e:
            raise PermanentError(str(e)) from None
        except HasysError as e:
            return str(e)
        if volume.disk in FAILED_DISK_STATES:
            raise PermanentError(
                msg(
                    "replicated_volume.promote_failed",
                    "cannot promote {resource}: {reason}",
                    resource=self.resource,
                    reason=volume.start_blocker(),
                )
            )
        if volume.disk == OUTDATED and not any(peer.is_connected for peer in volume.peers):
            return msg(
                "replicated_volume.disk_outdated",
                "{reason}; start the other server, or, to give up its later writes, run 'drbdadm primary --force "
                "{resource}' and 'drbdadm secondary {resource}' on {node}",
                reason=volume.start_blocker(),
                resource=self.resource,
                node=self._context.instance.node,
            )
        if (error := await self._find_obstacle(volume)) or volume.is_primary:
            return error
        # DRBD takes the disk for up to date until it has compared it with the peer's.
        is_compared = any(peer.is_in_sync for peer in volume.replicas)
        if self._recorder is not None and self._recorder.has_missed_writes and not is_compared:
            return explain_missed_writes(self._context.instance.node, self._recorder.in_sync_peer)
        await self._context.wait_for_permit()
        await self._check_refusal()
        self.lift_hold()  # Without a peer, the promotion itself runs the handler. A Secondary has no writes to hold.
        try:
            error = await self._drbd.set_role("primary", self.resource, self._timeout)
            volume = volume if error else await self._drbd.status(self.resource, self._device)
        except HasysError as e:
            return str(e)
        if not (error or volume.is_primary):
            raise PermanentError(
                msg(
                    "replicated_volume.device_mismatch",
                    t"{self.resource} was promoted, but {self._device} is not Primary; correct spec.device",
                )
            )
        if not error and self._drbd.is_victim(self.resource):  # Its backup may have begun since the first check.
            return volume.start_blocker()
        return error

    async def _find_obstacle(self, volume: Volume) -> str:
        """Return why the volume must not be promoted, or "". With the handler, the record knows what DRBD cannot."""
        may_be_consistent = volume.disk == CONSISTENT and await self._check_handler()
        may_stand_alone = (
            any(peer.state == STAND_ALONE for peer in volume.replicas)
            and self._recorder is not None
            and self._recorder.has_served_alone
            and not self._drbd.is_victim(self.resource)
            and await self._check_handler()
        )
        return volume.start_blocker(may_be_consistent=may_be_consistent, may_stand_alone=may_stand_alone)

    async def _check_handler(self) -> bool:
        """Return whether DRBD runs the ``fence-peer`` handler of hasys. If its tools fail, the last answer counts."""
        if (answer := await self._drbd.waits_for_hold(self.resource, self._device)) is not None:
            self._has_our_handler = answer
        return bool(self._has_our_handler)

    async def record_and_check_sync_state(self) -> str:
        """Update the store's replica record, and return what keeps the replicas out of sync, or ""."""
        before = self._recorder.in_sync_peer if self._recorder is not None else ""
        try:
            volume, may_write = await self._update_record()
            problem = volume.replication_problems()
            if self._recorder is not None:
                problem = join_texts("; ", filter(None, [problem, self._recorder.hold_error]))
                self._report_peer_change(self._recorder, before, problem)
            await self._resume_if_handler_failed(volume)
        except HasysError as e:
            return str(e)
        return join_texts("; ", [problem, _UNCONFIRMED]) if volume.blocked and not may_write else problem

    async def try_to_resume_io(self) -> bool:
        """If DRBD has suspended I/O, update the record. Return False if the hold still keeps it suspended."""
        try:
            volume = await self._drbd.status(self.resource, self._device)
        except HasysError:
            return True
        if not (volume.blocked and volume.is_primary):  # A Secondary may yet be refused, so it must not lead.
            return True
        await self.record_and_check_sync_state()
        if all(peer.is_connected for peer in volume.replicas) or not self._drbd.hold(self._device).exists():
            return True
        await self._check_handler()
        return self._has_our_handler is False  # Without the handler the hold is inert, and lifting it would not help.

    async def _update_record(self) -> tuple[Volume, bool]:
        read_status = partial(self._drbd.status, self.resource, self._device)
        if self._recorder is None:
            return await read_status(), True
        async with self._record_lock:
            return await self._recorder.update(read_status, self._drbd.hold(self._device))

    async def _resume_if_handler_failed(self, volume: Volume) -> None:
        """Resume I/O that is still suspended one poll after the hold was lifted.

        ``drbdadm`` kills a handler after ten minutes, and runs none if a resource file has an error.
        """
        if self._has_our_handler is None:  # Find out while the tools work.
            await self._check_handler()
        is_suspended = bool(volume.blocked) and not self._drbd.hold(self._device).exists()
        was_suspended, self._was_suspended_without_hold = self._was_suspended_without_hold, is_suspended
        if was_suspended and is_suspended and await self._check_handler():
            await self._drbd.resume_after_lost_peer(self.resource, self._device)

    def _report_peer_change(self, recorder: InSyncRecorder, before: str, problem: str) -> None:
        if before and not recorder.in_sync_peer:
            self._context.record_event(
                "PartnerDropped",
                msg(
                    "replicated_volume.replica_dropped",
                    "{node} can no longer take over: {reason}",
                    node=before,
                    reason=problem,
                ),
            )
        elif recorder.in_sync_peer != before:
            self._context.record_event(
                "PartnerJoined",
                msg(
                    "replicated_volume.replica_in_sync",
                    "{node} is in sync and can take over",
                    node=recorder.in_sync_peer,
                ),
            )
