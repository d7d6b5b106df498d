"""Promote and demote the DRBD volume of a ReplicatedVolume, which is mounted while this node holds the group.

Three safeguards apply:

- The grant decides which node may mount the volume at all, as for a SharedDisk (hasys/resources/volume/shared_disk.py),
  and a fence unmounts it.
- The store records which replicas are in sync (hasys/resources/volume/in_sync_replicas.py), and the group moves only to
  one of those.
- DRBD decides whether the local replica may be used now. It is promoted only with an UpToDate local disk and never by
  force, and DRBD itself refuses while another connected node is Primary.

A fence does not demote the volume, because the guard would need the DRBD tools for that. The agent demotes it during
cleanup, and until then DRBD keeps other nodes from promoting.
"""

from __future__ import annotations

from collections.abc import Callable

from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.linux.drbd import VolumeDown
from hasys.model.coded_messages import concat, msg
from hasys.model.drbd_status import CONSISTENT, FAILED_DISK_STATES, Volume, explain_missed_writes
from hasys.model.errors import HasysError
from hasys.resources.driver import DriverContext, PermanentError, TemporaryError
from hasys.resources.volume.drbd import DrbdAdmin
from hasys.resources.volume.in_sync_replicas import InSyncRecorder
from hasys.util.waiting import Attempts
from hasys.v1 import objects_pb2

RETRY_SECONDS = 0.5
"""The delay between attempts to promote."""


class DrbdReplica:
    """The local DRBD replica, which a :class:`SharedDiskDriver` promotes before mounting and demotes afterwards."""

    def __init__(
        self,
        context: DriverContext,
        spec: objects_pb2.ReplicatedVolumeSpec,
        drbd: DrbdAdmin,
        recorder: InSyncRecorder | None = None,
    ) -> None:
        """Create the replica. If ``recorder`` is None, the in-sync replicas are not recorded in the store."""
        self._context = context
        self._drbd = drbd
        self._recorder = recorder
        self.resource, self._device = spec.drbd_resource, spec.device
        self._timeout = duration_field_seconds(spec, "promote_timeout")
        self._has_our_handler: bool | None = None

    @property
    def relies_on_peer(self) -> bool:
        """Whether the last check has found that the local disk has failed, and that the peer has every write."""
        return self._recorder is not None and self._recorder.relies_on_peer

    async def demote(self) -> None:
        """Make the volume Secondary unless it is down. Raise :class:`TemporaryError` on failure."""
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
        async for _ in Attempts(self._timeout, RETRY_SECONDS):
            if not (error := await self._try_promote()):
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
        if self._recorder is not None:  # Before anything is written that only this replica has.
            try:
                await self._recorder.update(await self._drbd.status(self.resource, self._device))
            except HasysError as e:
                raise PermanentError(concat(self.resource, ": ", e)) from None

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
        may_be_consistent = volume.disk == CONSISTENT and await self._check_handler()
        if (error := volume.start_blocker(may_be_consistent=may_be_consistent)) or volume.is_primary:
            return error
        # DRBD takes the disk for up to date until it has compared it with the peer's.
        is_compared = any(peer.is_in_sync for peer in volume.replicas)
        if self._recorder is not None and self._recorder.has_missed_writes and not is_compared:
            return explain_missed_writes(self._context.instance.node, self._recorder.in_sync_peer)
        await self._context.wait_for_permit()
        try:
            error = await self._drbd.set_role("primary", self.resource, self._timeout)
            promoted = error or (await self._drbd.status(self.resource, self._device)).is_primary
        except HasysError as e:
            return str(e)
        if not promoted:
            raise PermanentError(
                msg(
                    "replicated_volume.device_mismatch",
                    "{resource} was promoted, but {device} is not Primary; correct spec.device",
                    resource=self.resource,
                    device=self._device,
                )
            )
        return error

    async def _check_handler(self) -> bool:
        """Return whether DRBD runs the ``fence-peer`` handler of hasys. If its tools fail, the last answer counts."""
        if (answer := await self._drbd.waits_for_hold(self.resource, self._device)) is not None:
            self._has_our_handler = answer
        return bool(self._has_our_handler)

    async def record_and_check_sync_state(self) -> str:
        """Update the store's replica record, and return what keeps the replicas out of sync, or ""."""
        try:
            volume = await self._drbd.status(self.resource, self._device)
            problem = volume.replication_problems()
            if self._recorder is not None:
                await self._record_in_sync_replicas(self._recorder, volume, problem)
        except HasysError as e:
            return str(e)
        return problem

    async def _record_in_sync_replicas(self, recorder: InSyncRecorder, volume: Volume, problem: str) -> None:
        before = recorder.in_sync_peer
        await recorder.update(volume)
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
