"""SharedDisk: a file system on storage that several nodes reach, mounted while this node has the group.

That no other node has it mounted is what the permit says: the group is granted to this node only after the kernel of
the other one has let go of the disk, which its guard confirms, or after that machine must have ended. On this machine
the kernel is asked: a device that anything has claimed is not mounted a second time.
"""

from __future__ import annotations

import os
from contextlib import suppress
from functools import partial

import anyio
from anyio import to_thread

from hasys.disks.device import Disk, is_removed, number_of
from hasys.disks.family import is_mount_of
from hasys.model import mounts as tables
from hasys.model.mounts import Mount
from hasys.model.view import MOVE_BLOCKED_MARKER
from hasys.resources import output, scripts, settings
from hasys.resources.mounts import MountManager
from hasys.resources.port import Driver, DriverContext, FenceTarget, MountTarget, PermanentError, State, TemporaryError
from hasys.resources.process import CommandSpec
from hasys.resources.replicated_volume import DrbdReplica
from hasys.resources.service import ServicePaths
from hasys.v1 import objects_pb2

POLL_SECONDS = 1.0
"""Seconds between looks at the mount table."""
POLLS_PER_PROBE = 5
"""Looks at the table for one question to a file system whose type does not say there that it was stopped."""
POLLS_PER_RISK_CHECK = 10
"""Looks at the table for one at what would keep the disk here."""
BUSY_RETRY_SECONDS = 0.2
"""Seconds between attempts while the device is claimed."""
FSCK_OK_CODES = (0, 1)
"""Exit statuses of fsck(8) after which the file system is sound: nothing found, everything corrected."""
MMP_CHECK_SECONDS = 5.0
"""Seconds that the look of ext4's multi-mount protection takes at least: twice its interval, which is 5 s or more."""
PATH_TIMEOUT_SECONDS = 5.0
"""Seconds for the folders above the mount point, which may lie on another disk."""


class DeviceBusy(PermanentError):
    """The device was claimed when it was to be mounted."""


class SharedDiskDriver(Driver):
    supports_flush = True

    def __init__(
        self,
        context: DriverContext,
        spec: objects_pb2.SharedDiskSpec | objects_pb2.ReplicatedVolumeSpec,
        paths: ServicePaths,
        mounts: MountManager,
        replica: DrbdReplica | None = None,
    ) -> None:
        """``replica``: of a ReplicatedVolume, which is Primary here before it is mounted."""
        super().__init__(context)
        self._replica = replica
        self._spec = spec
        self._paths = paths
        self._mounts = mounts
        self._device, self._point = spec.device, spec.mount_point
        self._real_point = self._point
        """The mount point without symbolic links: what the kernel's table says."""
        self._fs_type = settings.text(spec, "fs_type")
        self._kill_after = settings.seconds(spec, "kill_after")
        self._busy_since: float | None = None
        self._disk: Disk | None = None
        """What is mounted here, or about to be. The device's name may lead elsewhere meanwhile: to a copy that the
        storage shows, to the same disk after its path was lost. None: what the name says counts."""
        self._mounted_by_us = False
        """It was mounted here, by this driver or one before: what uses the device may be what is left of that."""
        self._killed_holders = ""
        """Who was in the way when users were last killed at a stop."""
        self._warning = ""
        """What would keep the disk here, as last said."""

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
        self._real_point, self._mounted_by_us, self._warning = (
            previous._real_point,
            previous._mounted_by_us,
            previous._warning,
        )
        self._disk = previous._disk

    async def run(self) -> None:
        if not await self._unmount_if_failed():
            return
        while True:
            if self._find_mount() is None:
                self.set_state(State.STARTING)
                try:
                    await self._check_and_mount()
                except PermanentError as e:
                    if await self._rescan_size():
                        continue
                    self.set_state(State.FAILED, str(e), output=output.tail(self._paths.output_file()))
                    return
            mount = self._find_mount()
            if mount is not None and await self._fail_if_broken(mount):
                return
            if mount is not None:
                self.set_state(State.RUNNING, self._warning)
                await self._watch(mount)
            if self._find_mount() is None:
                self.context.record_event("DriftRepaired", f"{self._device} was unmounted from {self._point}")

    async def _rescan_size(self) -> bool:
        """Let the kernel ask for the size of the disk: it may have been enlarged while another node had it. Was it?"""
        size = await self._mounts.rescan_size(self._device, settings.seconds(self._spec, "mount_timeout"))
        if size:
            self.context.record_event("DriftRepaired", f"{self._device} has another size: {size} bytes")
        return size > 0

    async def flush(self) -> None:
        if self._find_mount() is not None:
            await self._mounts.flush(self._real_point)

    async def stop(self, *, force: bool) -> None:
        if self._find_mount() is not None or (self._mounted_by_us and await self._mounts.is_in_use(self._current_disk)):
            await self._unmount(force=force)
        if self._replica is not None:
            try:
                await self._replica.demote()
            except TemporaryError:  # it is no longer mounted, and may be open all the same
                await self._unmount(force=force, include_device=True)
                await self._replica.demote()
        self._disk, self._mounted_by_us, self._busy_since, self._killed_holders = None, False, None, ""
        self._paths.delete_record()

    # ------------------------------------------------------------------------------------------------ up

    async def _unmount_if_failed(self) -> bool:
        """A file system that stopped before this start, here or by a fence, is checked and mounted anew."""
        mount = self._find_mount()
        if mount is not None and "ro" not in self._spec.options and not await self._is_writable(mount):
            try:
                await self._unmount(force=True)
            except TemporaryError as e:
                self.set_state(State.FAILED, f"{self._point} stopped writing before and cannot be unmounted: {e}")
                return False
        return True

    async def _check_and_mount(self) -> None:
        """Check and mount. Raises :class:`PermanentError`."""
        await self.context.wait_for_permit()
        if self._replica is not None:
            await self._replica.promote(lambda message: self.set_state(State.STARTING, message))
        disk = self._mounts.disk(self._device)
        if not disk.number:
            raise PermanentError(f"{self._device} is no block device on this node: connect it or correct spec.device")
        await self._resolve_mount_point()
        other = tables.mount_at(self._mounts.table(), self._real_point)
        if other is not None and other.type != "autofs":
            raise PermanentError(f"{other.source} is mounted on {self._point} already: unmount it there")
        if not (
            self._mounted_by_us and await self._mounts.is_in_use(self._current_disk)
        ):  # else unmounted lazily: it is still the same
            await self._wait_until_unclaimed()
            await self._fsck()
        elif self._current_disk.number != disk.number:
            raise PermanentError(f"{self._device} is another disk now, and the one before it is still in use here")
        self._disk = disk
        with suppress(TemporaryError):  # only an agent that comes later needs it
            self._paths.save_record(disk=disk.number, seq=disk.seq)
        await self.context.wait_for_permit()
        await self._create_mount_point()
        await self._resolve_mount_point()
        self._mounted_by_us = True
        await self._mount_with_retry()
        if self._find_mount() is None:
            raise PermanentError(f"mount ended well, but {self._device} is not on {self._point}")

    @property
    def _mount_command(self) -> tuple[str, ...]:
        options = ["-o", ",".join(self._spec.options)] if self._spec.options else []
        return ("mount", "-t", self._fs_type, *options, self._device, self._point)

    async def _create_mount_point(self) -> None:
        """Raises :class:`PermanentError`."""
        try:
            with anyio.fail_after(PATH_TIMEOUT_SECONDS):
                make = partial(os.makedirs, self._point, exist_ok=True)
                await to_thread.run_sync(make, abandon_on_cancel=True)
        except TimeoutError:
            raise PermanentError(
                f"the folder above {self._point} does not answer: is it on a disk that hangs?"
            ) from None
        except FileExistsError as e:
            raise PermanentError(f"{e.filename} is a file: move it away, or correct spec.mountPoint") from None
        except OSError as e:
            raise PermanentError(f"{self._point} cannot be made: {e.strerror}: make this folder yourself") from None

    async def _resolve_mount_point(self) -> None:
        """Follow the links of the mount point; the folders above it may be slow, and then it stays as it is."""
        with anyio.move_on_after(PATH_TIMEOUT_SECONDS):
            self._real_point = await to_thread.run_sync(os.path.realpath, self._point, abandon_on_cancel=True)

    async def _wait_until_unclaimed(self) -> None:
        """Wait while something on this machine has claimed the device."""
        claim = ""
        with anyio.move_on_after(settings.seconds(self._spec, "mount_timeout")):
            while claim := await self._mounts.describe_claim(self._device):
                self.set_state(State.STARTING, f"waiting: {self._device} is in use on this machine ({claim})")
                await anyio.sleep(BUSY_RETRY_SECONDS)
            return
        raise PermanentError(f"{self._device} stays in use on this machine ({claim}): a second mount is refused")

    async def _fsck(self) -> None:
        """What this machine read of the disk while another one wrote to it is forgotten first: fsck(8) would bring an
        old journal back."""
        await self._run_tool(("blockdev", "--flushbufs", self._device), "mount_timeout", (0,))
        if await self._mounts.is_fs_larger_than_disk(
            self._device
        ):  # else fsck(8) would take it for damage, and check everything
            await self._rescan_size()
        if self._spec.check == objects_pb2.SharedDiskSpec.Never:
            return
        self.set_state(State.STARTING, f"checking {self._device}")
        full = self._spec.check == objects_pb2.SharedDiskSpec.Full
        if full and self._fs_type == "xfs":
            await self._replay_journal()
        await self._run_tool(
            (f"fsck.{self._fs_type}", *(("-f",) if full else ()), "-p", self._device), "check_timeout", FSCK_OK_CODES
        )

    async def _replay_journal(self) -> None:
        """xfs_repair(8) refuses a journal that a crash left: only a mount replays it."""
        await self.context.wait_for_permit()
        await self._create_mount_point()
        self._mounted_by_us = True
        await self._mount_with_retry()
        await self._run_tool(("umount", "--", self._point), "check_timeout", (0,))

    async def _run_tool(self, argv: tuple[str, ...], timeout_field: str, ok_codes: tuple[int, ...]) -> None:
        """Run a tool. Raises :class:`PermanentError` with the last thing it said."""
        file = self._paths.output_file()
        timeout = settings.seconds(self._spec, timeout_field)
        result = await scripts.run(CommandSpec(argv), self._paths.helper_cgroup, output.pipe_path(file), timeout)
        self._paths.outputs.drain(file)
        if result.code not in ok_codes:
            output_tail, detail = output.tail(file), output.last_line(file)
            if "MMP: device currently active" in output_tail:
                raise PermanentError(self._mmp_message)
            message = f"{argv[0]} {result.cause}{': ' + detail if detail else ''}"
            raise (DeviceBusy if "already mounted or mount point busy" in output_tail else PermanentError)(message)

    @property
    def _mmp_message(self) -> str:
        return f"{self._device} is in use on another node: its multi-mount protection says so"

    async def _mount_with_retry(self) -> None:
        """mount(8) calls busy what somebody only looks at in that moment, and also what another node has mounted: the
        protection of ext4 takes its time to find out."""
        deadline = anyio.current_time() + settings.seconds(self._spec, "mount_timeout")
        while True:
            started_at = anyio.current_time()
            try:
                await self._run_tool(self._mount_command, "mount_timeout", (0,))
                return
            except DeviceBusy:
                if await self._mounts.describe_claim(self._device) or anyio.current_time() > deadline:
                    raise
                if anyio.current_time() - started_at > MMP_CHECK_SECONDS:
                    raise PermanentError(self._mmp_message) from None
            await anyio.sleep(BUSY_RETRY_SECONDS)

    # ------------------------------------------------------------------------------------------------ while it runs

    async def _watch(self, mount: Mount) -> None:
        """Returns when the mount is not as it was, or was stopped."""
        polls = 0
        while self._find_mount() == mount:
            if polls % POLLS_PER_RISK_CHECK == 0:
                self._check_risks()
            if polls % POLLS_PER_PROBE == 0 and await self._mounts.has_failed(mount):
                return
            self.set_state(State.RUNNING, await self._status_message())
            polls += 1
            await anyio.sleep(POLL_SECONDS)  # the kernel announces changes by POLLPRI alone

    async def _status_message(self) -> str:
        """What is to be said of a disk that runs."""
        replication = await self._replica.check_replication() if self._replica is not None else ""
        return "; ".join(filter(None, [replication, self._warning]))

    def _check_risks(self) -> None:
        """What would make the next move fail is said now."""
        blockers = "; ".join(self._mounts.unmount_blockers(self._current_disk, self._real_point))
        other_mounters = "; ".join(self._mounts.mounted_by_others(self._current_disk, self._real_point))
        renamed = self._mounts.rename_warning(self._current_disk)
        findings = [
            *([f"{MOVE_BLOCKED_MARKER}{blockers}"] if blockers else []),
            *filter(None, (other_mounters, renamed)),
        ]
        warning = "; ".join(["runs", *findings]) if findings else ""
        if blockers and blockers not in self._warning:
            self.context.record_event("CannotLetGo", blockers)
        if other_mounters and other_mounters not in self._warning:
            self.context.record_event("OthersMayMount", other_mounters)
        if renamed and renamed not in self._warning:
            self.context.record_event("RiskFound", renamed)
        self._warning = warning

    async def _fail_if_broken(self, mount: Mount) -> bool:
        """Did the file system fail? Then the group does not serve from it any longer."""
        if "ro" in self._spec.options or await self._is_writable(mount):
            return False
        symptom = "lost its disk" if is_removed(mount.device) else "became read-only"
        message = f"{self._point} {symptom}: the kernel's log says why; the next start checks it"
        self.set_state(State.FAILED, message)
        return True

    async def _is_writable(self, mount: Mount) -> bool:
        return mount.writable and not await self._mounts.has_failed(mount)

    # ------------------------------------------------------------------------------------------------ down

    async def _unmount(self, *, force: bool, include_device: bool = False) -> None:
        """Ask first; after the grace time kill who uses it. ``include_device``: also who has only the device open. Raises
        :class:`TemporaryError` naming them."""
        if self._busy_since is None:
            self._busy_since = anyio.current_time()
        blocker = await self._mounts.unmount(
            self._current_disk, self._real_point, kill=False, include_device=include_device
        )
        if blocker:
            self.set_state(State.STOPPING, self._busy_message(blocker))
        if blocker and (force or anyio.current_time() - self._busy_since >= self._kill_after):
            if blocker != self._killed_holders and "process " in blocker:
                self.context.record_event("MountUsersKilled", f"{self._point} is used by {blocker}")
            self._killed_holders = blocker
            blocker = await self._mounts.unmount(
                self._current_disk, self._real_point, kill=True, include_device=include_device
            )
        if blocker:
            raise TemporaryError(self._busy_message(blocker))

    def _busy_message(self, blocker: str) -> str:
        return f"{self.context.instance.node} still uses {self._device}: {blocker}"

    # ------------------------------------------------------------------------------------------------ looks

    def _find_mount(self) -> Mount | None:
        """Our mount, if it is there."""
        number = self._current_disk.current_number
        at_point = (m for m in reversed(self._mounts.table()) if m.point in (self._real_point, self._point))
        return next((m for m in at_point if is_mount_of(m, {number}, number_of)), None)
