"""Driver for SharedDisk resources, which mount a file system on shared storage while this node holds the group.

The permit guarantees that no other node has the file system mounted. The group is granted to this node only after the
previous node's guard confirms that its kernel has released the disk, or after that machine must have stopped. On this
machine the kernel is consulted: a device that is already claimed is not mounted a second time.
"""

import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext, suppress
from functools import partial
from pathlib import Path

import anyio

from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.linux import selinux
from hasys.linux.disks.device import Disk, is_removed, number_of
from hasys.linux.disks.mounts_holding_disk import is_mount_of
from hasys.model import mount_table as tables
from hasys.model.advised_commands import shell_word
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.failure_reason_extraction import last_line
from hasys.model.mount_table import Mount
from hasys.resources import spec_defaults
from hasys.resources.application import output_files, script_runner
from hasys.resources.application.process import CommandSpec
from hasys.resources.application.service_interface import ServicePaths
from hasys.resources.deadline import Deadline, DiskProbe
from hasys.resources.driver import (
    Driver,
    DriverContext,
    FenceTarget,
    MountTarget,
    PermanentError,
    State,
    Supervision,
    TemporaryError,
)
from hasys.resources.volume.mounts import MountManager
from hasys.resources.volume.replicated_volume import DrbdReplica
from hasys.resources.volume.reservation import DiskReservation
from hasys.util.async_commands import run_abandonable
from hasys.util.waiting import Attempts
from hasys.v1 import objects_pb2

POLL_SECONDS = 1.0
"""The interval between checks of the mount table."""
POLLS_PER_PROBE = 5
"""The number of polls per probe of a file system whose failure does not show in the mount table."""
POLLS_PER_RISK_CHECK = 10
"""The number of polls per check for anything that would keep the disk from moving."""
BUSY_RETRY_SECONDS = 0.2
"""The delay between attempts while the device is claimed."""
FSCK_OK_CODES = (0, 1)
"""The exit statuses of fsck(8) for a sound file system: no errors found, or all errors corrected."""
MMP_CHECK_SECONDS = 5.0
"""A lower bound for ext4's multi-mount protection check, which takes twice its interval of at least 5 s."""
PATH_TIMEOUT_SECONDS = 5.0
"""The timeout for accessing the parent directories of the mount point, which may be on another disk."""


class DeviceBusy(PermanentError):
    """The mount failed because the device was claimed."""


class SharedDiskDriver(Driver):
    """The driver of a SharedDisk or ReplicatedVolume resource."""

    supports_flush = True

    def __init__(
        self,
        context: DriverContext,
        spec: objects_pb2.SharedDiskSpec | objects_pb2.ReplicatedVolumeSpec,
        paths: ServicePaths,
        mounts: MountManager,
        replica: DrbdReplica | None = None,
        reservation: DiskReservation | None = None,
    ) -> None:
        """Create the driver.

        A ReplicatedVolume has a ``replica``, which is promoted before the mount. A SharedDisk has a ``reservation``.
        """
        super().__init__(context)
        self._replica = replica
        self._reservation = reservation
        self._spec = spec
        self._paths = paths
        self._mounts = mounts
        self._device, self._point = spec.device, spec.mount_point
        self._real_point = self._point
        """The mount point with symbolic links resolved, as it appears in the mount table."""
        self._fs_type = spec_defaults.text(spec, "fs_type")
        self._kill_after = duration_field_seconds(spec, "kill_after")
        self._path_watch = mounts.path_watch(self._device)
        self._path_watch.timeout = duration_field_seconds(spec, "mount_timeout")
        self._busy_since: float | None = None
        self._disk: Disk | None = None
        """The disk that is mounted or about to be, or None if the device path decides.

        The path may meanwhile refer to another device, such as a copy that the storage exposes, or the same disk after
        its path was lost.
        """
        self._mounted_by_us = False
        """Whether this or an earlier driver mounted the disk.

        If so, a remaining user of the device may be that mount.
        """
        self._killed_holders = ""
        """The blockers at the time when a stop last killed the users of the disk."""
        self._risks: dict[str, str] = {}
        """The findings of the last check for risks, by the reason of the event that reports each."""

    @property
    def can_keep_running(self) -> bool:
        return bool(self._killed_holders) and self._find_mount() is not None

    def fence_targets(self) -> tuple[FenceTarget, ...]:
        disk = self._current_disk
        return (MountTarget(self._device, self._point, disk.number, disk.seq),)

    @property
    def _current_disk(self) -> Disk:
        return self._disk or self._mounts.disk(self._device)

    async def adopt(self) -> bool:
        await self._resolve_mount_point()
        record = self._paths.load_record()
        number, seq = record.get("disk"), record.get("seq")
        recorded = [Disk(self._device, number, seq)] if isinstance(number, str) and isinstance(seq, int) else []
        for disk in (*recorded, self._mounts.disk(self._device)):
            self._disk = disk
            self._mounted_by_us = self._find_mount() is not None
            if self._mounted_by_us:
                return True
        self._disk = None
        return False

    def can_take_over(self, previous: Driver) -> bool:
        return isinstance(previous, SharedDiskDriver) and previous._identity == self._identity

    @property
    def _identity(self) -> tuple[str, str, str]:
        return self._device, self._point, self._replica.resource if self._replica is not None else ""

    def take_over(self, previous: Driver) -> None:
        super().take_over(previous)
        assert isinstance(previous, SharedDiskDriver)
        self._real_point, self._mounted_by_us = previous._real_point, previous._mounted_by_us
        self._risks = previous._risks
        self._disk = previous._disk

    async def run(self) -> None:
        if not await self._unmount_if_failed():
            return
        while True:
            if self._find_mount() is None:
                self.set_state(State.STARTING)
                try:
                    async with self._resuming_io(may_kill=False):
                        await self._path_watch.supervise(self._mounts.disk(self._device).number, self._fsck_and_mount)
                except PermanentError as e:
                    outage = self._path_watch.outage
                    if not outage and await self._rescan_size():
                        continue
                    self.set_state(
                        State.FAILED, outage or str(e), output=output_files.redacted_tail(self._paths.output_file())
                    )
                    return
            mount = self._find_mount()
            if mount is not None and await self._fail_if_broken(mount):
                return
            if mount is not None:
                self._set_running()
                await self._wait_for_mount_change_or_failure(mount)
            if self._find_mount() is None:
                self.context.record_event(
                    "DriftRepaired",
                    msg(
                        "shared_disk.was_unmounted",
                        "{device} was unmounted from {path}",
                        device=self._device,
                        path=self._point,
                    ),
                )

    async def _rescan_size(self) -> bool:
        """Rescan the disk, which may have grown while another node had it. Return whether its size changed."""
        size = await self._mounts.rescan_size(self._device, duration_field_seconds(self._spec, "mount_timeout"))
        if size:
            self.context.record_event(
                "DriftRepaired",
                msg("shared_disk.resized", t"the size of {self._device} changed to {size} bytes"),
            )
        return size > 0

    async def flush(self) -> None:
        if self._find_mount() is not None:
            await self._mounts.flush(self._real_point)

    async def detach(self) -> None:
        if self._replica is not None:
            self._replica.lift_hold()

    async def stop(self, *, force: bool) -> None:
        if self._find_mount() is not None or (self._mounted_by_us and await self._mounts.is_in_use(self._current_disk)):
            await self._unmount(force=force)
        if self._replica is not None:
            try:
                await self._replica.demote()
            except TemporaryError:  # The device may be open even though it is unmounted.
                await self._unmount(force=force, include_device=True)
                await self._replica.demote()
        if self._reservation is not None:
            await self._reservation.finish(self._current_disk.current_device_number)
        self._disk, self._mounted_by_us, self._busy_since, self._killed_holders = None, False, None, ""
        self._paths.delete_record()

    # ------------------------------------------------------------------------------------------------ start

    async def _unmount_if_failed(self) -> bool:
        """Unmount a file system that failed or was fenced before this start, so that it is checked and mounted again.

        Return False if it cannot be unmounted.
        """
        mount = self._find_mount()
        if mount is not None and not await self._is_usable(mount):
            try:
                await self._unmount(force=True)
            except TemporaryError as e:
                self.set_state(
                    State.FAILED,
                    msg(
                        "shared_disk.failed_mount_busy",
                        "{path} is no longer writable and cannot be unmounted: {error}",
                        path=self._point,
                        error=e,
                    ),
                )
                return False
        return True

    async def _fsck_and_mount(self) -> None:
        """Check the file system and mount it. Raise :class:`PermanentError` on failure."""
        await self.context.wait_for_permit()
        if self._replica is not None:
            await self._replica.promote(lambda message: self.set_state(State.STARTING, message))
        disk = self._mounts.disk(self._device)
        if not disk.number:
            raise PermanentError(
                msg(
                    "shared_disk.not_block_device",
                    t"{self._device} is not a block device on this node; attach it or correct spec.device",
                )
            )
        await self._resolve_mount_point()
        other = tables.mount_at(self._mounts.table(), self._real_point)
        if other is not None and other.type != "autofs":
            raise PermanentError(
                msg(
                    "shared_disk.mount_point_occupied",
                    "{device} is already mounted on {path}; unmount it first",
                    device=other.source,
                    path=self._point,
                )
            )
        # Otherwise it was only unmounted lazily.
        is_released = not (self._mounted_by_us and await self._mounts.is_in_use(self._current_disk))
        if is_released:
            await self._wait_until_unclaimed()
        elif self._current_disk.number != disk.number:
            raise PermanentError(
                msg(
                    "shared_disk.previous_disk_in_use",
                    t"{self._device} now refers to another disk, and the previous disk is still in use on this node",
                )
            )
        on_wait = partial(self.set_state, State.STARTING)
        async with self._reservation.held(disk.number, on_wait) if self._reservation is not None else nullcontext():
            if is_released:
                await self._fsck()
            await self._mount(disk)

    async def _mount(self, disk: Disk) -> None:
        self._disk = disk
        with suppress(TemporaryError):  # Only a later agent needs the record.
            self._paths.save_record(disk=disk.number, seq=disk.seq)
        await self.context.wait_for_permit()
        await self._create_mount_point()
        await self._resolve_mount_point()
        self._mounted_by_us = True
        await self._mount_with_retry()
        if self._find_mount() is None:
            raise PermanentError(
                msg(
                    "shared_disk.mount_missing",
                    "mount succeeded, but {device} is not mounted on {path}",
                    device=self._device,
                    path=shell_word(self._point),
                )
            )
        if selinux.mode():
            with anyio.move_on_after(PATH_TIMEOUT_SECONDS):
                await run_abandonable(selinux.label_if_unlabeled, Path(self._real_point))

    @property
    def _mount_command(self) -> tuple[str, ...]:
        options = ["-o", ",".join(self._spec.options)] if self._spec.options else []
        return ("mount", "-t", self._fs_type, *options, self._device, self._point)

    async def _create_mount_point(self) -> None:
        """Create the mount point. Raise :class:`PermanentError` on failure."""
        try:
            with anyio.fail_after(PATH_TIMEOUT_SECONDS):
                make = partial(selinux.make_directories, Path(self._point))
                await run_abandonable(make)
        except TimeoutError:
            raise PermanentError(
                msg(
                    "shared_disk.parent_timeout",
                    "access to the parent directory of {path} timed out; its disk may be hanging",
                    path=self._point,
                )
            ) from None
        except FileExistsError as e:
            raise PermanentError(
                msg(
                    "shared_disk.mount_point_is_file",
                    "{path} is a file; move it elsewhere, or correct spec.mountPoint",
                    path=e.filename,
                )
            ) from None
        except OSError as e:
            raise PermanentError(
                msg(
                    "shared_disk.mkdir_failed",
                    "cannot create {path}: {error}; create the directory manually",
                    path=self._point,
                    error=e.strerror,
                )
            ) from None

    async def _resolve_mount_point(self) -> None:
        """Resolve symbolic links in the mount point.

        If its parent directories are too slow, keep the previous result.
        """
        with anyio.move_on_after(PATH_TIMEOUT_SECONDS):
            self._real_point = await run_abandonable(os.path.realpath, self._point)

    async def _wait_until_unclaimed(self) -> None:
        """Wait until nothing on this machine claims the device."""
        claim = ""
        with anyio.move_on_after(duration_field_seconds(self._spec, "mount_timeout")):
            while claim := await self._mounts.describe_claim(self._device):
                self.set_state(
                    State.STARTING,
                    msg(
                        "shared_disk.waiting_for_device",
                        "waiting: {device} is in use on this node ({reason})",
                        device=self._device,
                        reason=claim,
                    ),
                )
                await anyio.sleep(BUSY_RETRY_SECONDS)
            return
        raise PermanentError(
            msg(
                "shared_disk.device_in_use",
                "{device} is still in use on this node ({reason}); refusing to mount it twice",
                device=self._device,
                reason=claim,
            )
        )

    async def _fsck(self) -> None:
        """Check the file system as the spec requires.

        The device's buffers are dropped first. They may date from when another node was writing to the disk, and
        fsck(8) would then replay an old journal.
        """
        await self._run_tool(("blockdev", "--flushbufs", self._device), "mount_timeout", (0,))
        # fsck(8) would take that for damage and do a full check.
        if await self._mounts.is_fs_larger_than_disk(self._device):
            await self._rescan_size()
        if self._spec.check == objects_pb2.SharedDiskSpec.Never:
            return
        self.set_state(State.STARTING, msg("shared_disk.checking", t"checking {self._device}"))
        full = self._spec.check == objects_pb2.SharedDiskSpec.Full
        if full and self._fs_type == "xfs":
            await self._replay_journal()
        await self._run_tool(
            (f"fsck.{self._fs_type}", *(("-f",) if full else ()), "-p", self._device), "check_timeout", FSCK_OK_CODES
        )

    async def _replay_journal(self) -> None:
        """Mount and unmount the file system. xfs_repair(8) refuses a dirty journal, and only a mount replays it."""
        await self.context.wait_for_permit()
        await self._create_mount_point()
        self._mounted_by_us = True
        await self._mount_with_retry()
        await self._run_tool(("umount", "--", self._point), "check_timeout", (0,))

    async def _run_tool(self, argv: tuple[str, ...], timeout_field: str, ok_codes: tuple[int, ...]) -> None:
        """Run a tool. Raise :class:`PermanentError` with its last line of output if it fails."""
        file = self._paths.output_file()
        timeout = duration_field_seconds(self._spec, timeout_field)
        cgroup, activity = self._paths.helper_cgroup, self.condition.message
        probe = DiskProbe(cgroup) if timeout_field == "check_timeout" else None
        async with Deadline(
            timeout, probe, lambda text: self.report_progress(concat(activity, ": ", text)), self.report_overrun
        ) as deadline:
            result = await script_runner.run(CommandSpec(argv), cgroup, output_files.pipe_path(file), deadline)
        self._paths.outputs.drain_pipe_to_file(file)
        if result.code not in ok_codes:
            output_tail = output_files.redacted_tail(file)
            if "MMP: device currently active" in output_tail:
                raise PermanentError(self._multi_mount_protection_message)
            message = concat(argv[0], ": ", result.describe(last_line(output_tail)))
            raise (DeviceBusy if "already mounted or mount point busy" in output_tail else PermanentError)(message)

    @property
    def _multi_mount_protection_message(self) -> str:
        return msg(
            "shared_disk.mmp_active", t"multi-mount protection reports that {self._device} is in use on another node"
        )

    async def _mount_with_retry(self) -> None:
        """Mount the file system, retrying while the device is only briefly busy.

        mount(8) reports "busy" both when a process is probing the device and when another node has it mounted. The
        second case takes longer, because of ext4's multi-mount protection.
        """
        async for _ in Attempts(duration_field_seconds(self._spec, "mount_timeout"), BUSY_RETRY_SECONDS):
            started_at = anyio.current_time()
            try:
                await self._run_tool(self._mount_command, "mount_timeout", (0,))
                return
            except DeviceBusy as e:
                if await self._mounts.describe_claim(self._device):
                    raise
                if anyio.current_time() - started_at > MMP_CHECK_SECONDS:
                    raise PermanentError(self._multi_mount_protection_message) from None
                error = e
        raise error

    # ------------------------------------------------------------------------------------------------ monitoring

    async def _wait_for_mount_change_or_failure(self, mount: Mount) -> None:
        """Wait until the mount changes or the file system fails."""
        polls = 0
        while self._find_mount() == mount:
            if await self._check_reservation():
                return
            if polls % POLLS_PER_RISK_CHECK == 0:
                self._report_failover_risks()
            if polls % POLLS_PER_PROBE == 0 and await self._has_failed(mount):
                return
            self._set_running(await self._replica.record_and_check_sync_state() if self._replica is not None else "")
            polls += 1
            await anyio.sleep(POLL_SECONDS)  # The kernel signals changes only through POLLPRI.

    @asynccontextmanager
    async def _resuming_io(self, *, may_kill: bool) -> AsyncIterator[None]:
        """Watch DRBD during a block that uses the disk, which would otherwise wait forever after a lost connection.

        If ``may_kill`` is true and the store does not drop the peer, a forced unmount lifts the hold.
        """

        async def watch(replica: DrbdReplica) -> None:
            while True:
                await anyio.sleep(POLL_SECONDS)
                if not await replica.try_to_resume_io() and may_kill:
                    await self._mounts.unmount(self._current_disk, self._real_point, kill=True)

        try:
            async with anyio.create_task_group() as tasks:
                if self._replica is not None:
                    tasks.start_soon(watch, self._replica)
                yield
                tasks.cancel_scope.cancel()
        except ExceptionGroup as errors:  # The caller handles a single error.
            raise errors.exceptions[0] from None

    def _set_running(self, replication: str = "") -> None:
        """Report that the disk is mounted, with the state of its replication and the known risks."""
        if self._path_watch.outage not in self._risks.get("RiskFound", ""):  # It is the reason for being degraded.
            self._report_failover_risks()
        findings = join_texts("; ", filter(None, self._risks.values()))
        is_blocked = bool(self._risks.get("CannotLetGo"))
        warning = findings and (
            msg(
                "shared_disk.running_move_blocked",
                "running; a move would fail: {reason}",
                reason=findings,
            )
            if is_blocked
            else msg("shared_disk.running_with_risks", "running; {reason}", reason=findings)
        )
        message = join_texts("; ", filter(None, [replication, warning]))
        is_degraded = bool(self._path_watch.outage) or (self._replica is not None and self._replica.relies_on_peer)
        blocker, reserved = findings if is_blocked else "", self._reservation is not None and self._reservation.is_held
        self.set_state(State.RUNNING, message, move_blocker=blocker, degraded=is_degraded, reserved=reserved)

    def _report_failover_risks(self) -> None:
        """Report in advance anything that would make the next move fail."""
        warnings = [self._mounts.rename_warning(self._current_disk), self._path_watch.warning]
        warnings += [self._reservation.warning] if self._reservation is not None else []
        risks = {
            "CannotLetGo": join_texts("; ", self._mounts.unmount_blockers(self._current_disk, self._real_point)),
            "OthersMayMount": join_texts("; ", self._mounts.mounted_by_others(self._current_disk, self._real_point)),
            "RiskFound": join_texts("; ", filter(None, warnings)),
        }
        for reason, finding in risks.items():
            if finding not in self._risks.get(reason, ""):  # A list that only got shorter is not reported again.
                self.context.record_event(reason, finding)
            elif not finding and self._risks.get(reason):
                self.context.record_event("ProblemResolved", reason)
        self._risks = risks

    async def _fail_if_broken(self, mount: Mount) -> bool:
        """Mark the resource as failed if its file system has failed, and return whether it has."""
        if await self._is_usable(mount):
            return False
        known_cause = self._path_watch.outage or await self._check_reservation(at_once=True)
        symptom = known_cause or (
            msg("shared_disk.disk_removed", "{path} lost its disk", path=self._point)
            if is_removed(mount.device)
            else msg("shared_disk.became_read_only", "{path} became read-only", path=self._point)
        )
        message = msg(
            "shared_disk.file_system_failed",
            "{cause}; see the kernel log; the file system is checked at the next start",
            cause=symptom,
        )
        self.set_state(State.FAILED, message)
        return True

    async def _is_usable(self, mount: Mount) -> bool:
        return (mount.writable or "ro" in self._spec.options) and not await self._has_failed(mount)

    async def _check_reservation(self, *, at_once: bool = False) -> str:
        """Return why the storage refuses the writes of this node, or ""."""
        if self._reservation is None:
            return ""
        if not self._path_watch.outage:  # A command would wait for a path, and delay the end of the outage.
            await self._reservation.check(self._current_disk.current_device_number, at_once=at_once)
        return self._reservation.loss

    async def _has_failed(self, mount: Mount) -> bool:
        if self._reservation is not None and self._reservation.loss:
            return True
        number = self._current_disk.current_device_number
        if self.context.get_supervision() is Supervision.MAINTENANCE or not self.context.can_fail_over():
            await self._path_watch.check(number)  # The group stays here, so failing its I/O would only lose writes.
        elif await self._path_watch.fail_io_if_timed_out(number):
            return True
        return await self._mounts.has_failed(mount)

    # ------------------------------------------------------------------------------------------------ stop

    async def _unmount(self, *, force: bool, include_device: bool = False) -> None:
        """Unmount the disk, and kill its users once the grace period is over.

        Raise :class:`TemporaryError` naming them.

        If ``include_device`` is true, processes that have only the device open count as users too.
        """
        if self._busy_since is None:
            self._busy_since = anyio.current_time()
        async with self._resuming_io(may_kill=True):
            blocker, has_processes = await self._mounts.unmount(
                self._current_disk, self._real_point, kill=False, include_device=include_device
            )
        if blocker:
            self.set_state(State.STOPPING, self._busy_message(blocker))
            if self._replica is not None and not force:  # A busy unmount returns before the first poll.
                await self._replica.try_to_resume_io()
        if blocker and (force or anyio.current_time() - self._busy_since >= self._kill_after):
            if blocker != self._killed_holders and has_processes:
                self.context.record_event(
                    "MountUsersKilled",
                    msg("shared_disk.mount_in_use", "{path} is in use by {cause}", path=self._point, cause=blocker),
                )
            self._killed_holders = blocker
            blocker, _ = await self._mounts.unmount(
                self._current_disk, self._real_point, kill=True, include_device=include_device
            )
        if blocker:
            raise TemporaryError(self._busy_message(blocker))

    def _busy_message(self, blocker: str) -> str:
        return msg(
            "shared_disk.node_still_uses_device",
            "{node} is still using {device}: {cause}",
            node=self.context.instance.node,
            device=self._device,
            cause=blocker,
        )

    # ------------------------------------------------------------------------------------------------ mount table

    def _find_mount(self) -> Mount | None:
        """Return the mount of our disk at the mount point, or None if there is none."""
        number = self._current_disk.current_device_number
        at_point = (m for m in reversed(self._mounts.table()) if m.point in (self._real_point, self._point))
        return next((m for m in at_point if is_mount_of(m, {number}, number_of)), None)
