"""Remove the addresses, processes and mounts of a group that must not run on this machine."""

from collections.abc import Callable, Container, Iterable
from glob import glob
from pathlib import Path

from anyio import to_thread

from hasys.linux.cgroup_migration import evacuate
from hasys.linux.disks.device import Disk, number_of
from hasys.linux.disks.mounts_holding_disk import is_mount_of
from hasys.model.coded_messages import msg
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.application.cgroup import GROUPS_DIR, HUNG_AFTER_SECONDS, Cgroup
from hasys.resources.application.output_files import OutputFiles
from hasys.resources.driver import MountTarget, TemporaryError
from hasys.resources.job_cleanup import close_gate
from hasys.resources.load_balancer import driver as load_balancer
from hasys.resources.load_balancer.ipvs import Ipvs, KernelIpvs
from hasys.resources.ocf.stop_requests import request_stops
from hasys.resources.systemd_unit.drop_in_removal import clean_up_after_fence, remove_unused_drop_ins
from hasys.resources.systemd_unit.systemctl import Systemctl
from hasys.resources.virtual_ip.addresses import AddressTable, AssignedAddress
from hasys.resources.virtual_ip.farm_driver import belongs_to_group
from hasys.resources.volume.drbd import DrbdAdmin
from hasys.resources.volume.mounts import MountManager
from hasys.v1 import objects_pb2 as pb


class OrphanCleaner:
    """Removes the addresses, processes and mounts of groups that must not run on this node.

    Each agent has one. ``base`` is the root cgroup of this node.
    """

    def __init__(
        self,
        addresses: AddressTable,
        base: Cgroup,
        records: RuntimeRecords,
        outputs: OutputFiles,
        mounts: MountManager,
        drbd: DrbdAdmin | None = None,
        systemctl: Systemctl | None = None,
        ipvs: Ipvs | None = None,
        is_farm: Callable[[str], bool] = lambda group: False,
    ) -> None:
        """Create the cleaner. ``is_farm`` returns whether every node of a group serves the group's addresses."""
        self._addresses = addresses
        self._groups_dir = base.path / GROUPS_DIR
        self._records = records
        self._outputs = outputs
        self._mounts = mounts
        self.drbd = drbd or DrbdAdmin()
        self._systemctl = systemctl
        self._ipvs = ipvs or KernelIpvs()
        self._is_farm = is_farm

    def cgroup_path(self, group: str, name: str) -> Path:
        """Return the cgroup directory of a group's resource or monitor."""
        return self._groups_dir / group / name

    async def clean_group(
        self, group: str, addresses: Iterable[str], mounts: Iterable[MountTarget], cgroups: Iterable[str]
    ) -> tuple[AssignedAddress, ...]:
        """Remove everything that belongs to the group, and return the addresses that were found.

        This removes the addresses, kills the group's processes and those in the ``cgroups`` paths, unmounts the disks
        and deletes the runtime records. Raise ``TemporaryError`` naming whatever remains. In that case nothing may be
        released.
        """
        removed = await self._remove_addresses(group, addresses)
        if self._systemctl is not None:
            await close_gate(self._systemctl, group)
        cgroup = Cgroup(self._groups_dir / group)
        if cgroup.path.exists():
            await cgroup.destroy(allow_hung_after=HUNG_AFTER_SECONDS)
        for match in (match for path in cgroups for match in glob(path)):
            await Cgroup(Path(match)).destroy(allow_hung_after=HUNG_AFTER_SECONDS)
        request_stops(self._records, group)
        await self._unmount(mounts)
        if self._systemctl is not None:
            await clean_up_after_fence(self._systemctl, self._records.read_group_records(group))
        await load_balancer.clean_up_after_fence(self._ipvs, self._records.read_group_records(group))
        self._records.delete_group_records(group)
        self._outputs.remove_group_files(group)
        return removed

    async def abandon_group(self, group: str) -> None:
        """Forget the group and leave its processes running outside its cgroups. May raise ``TemporaryError``."""
        path = self._groups_dir / group
        try:
            await to_thread.run_sync(evacuate, path)
        except OSError as error:
            raise TemporaryError(
                msg(
                    "adoption.cannot_evacuate",
                    "cannot move the processes out of {path}: {cause}",
                    path=path,
                    cause=error.strerror,
                )
            ) from None
        self._records.delete_group_records(group)

    async def clean_deleted_resources(
        self, group: str, addresses: Iterable[str], mounts: Iterable[MountTarget], known: Container[str]
    ) -> None:
        """Clean up after resources that were deleted while no agent was running.

        Raise ``TemporaryError`` on failure.

        This removes the given addresses and mounts, and kills the processes of every resource whose name is not in
        ``known``.
        """
        await self._remove_addresses(group, addresses)
        for cgroup in Cgroup(self._groups_dir / group).children():
            if cgroup.path.name not in known:
                await cgroup.destroy(allow_hung_after=HUNG_AFTER_SECONDS)
                self._records.delete(group, cgroup.path.name)
        request_stops(self._records, group, keep=known)
        await self._unmount(mounts)

    async def remove_unused_drop_ins(self, group: str, resources: Iterable[object]) -> None:
        """Remove the systemd drop-ins of the group's stopped units that are no longer among its ``resources``."""
        if self._systemctl is not None:
            units = {resource.spec.unit for resource in resources if isinstance(resource, pb.SystemdUnit)}
            await remove_unused_drop_ins(self._systemctl, group, units)

    async def unmount_unmanaged_mount(self, mount: MountTarget) -> str:
        """Unmount a disk that was mounted outside hasys, unless it is in use.

        Return a description of what was found.
        """
        point = self._current_mount_point(mount)
        if not point:
            return ""
        blocker, _ = await self._mounts.unmount(self._planned_disk(mount), mount.point, kill=False)
        if blocker:
            return msg(
                "shared_disk.foreign_mount_busy",
                "{device} is mounted on {path} and cannot be unmounted: {cause}; unmount it manually",
                device=mount.device,
                path=point,
                cause=blocker,
            )
        return msg("shared_disk.foreign_mount_found", "{device} was mounted on {path}", device=mount.device, path=point)

    async def kill_device_holders(self, mount: MountTarget) -> str:
        """Kill the processes that have the unmounted device itself open. Return a description of any that remain."""
        result = await self._mounts.unmount(self._planned_disk(mount), mount.point, kill=True, include_device=True)
        return result.blocker

    async def fail_stuck_io(self, mounts: Iterable[MountTarget]) -> None:
        """Fail the I/O of disks that have had no path for too long.

        An unmount that waits for the disk has left the mount table already, so it leaves nothing else to clean up.
        """
        for disk in map(self._planned_disk, mounts):
            await self._mounts.path_watch(disk.path).fail_io_if_timed_out(disk.current_device_number)

    async def _unmount(self, mounts: Iterable[MountTarget]) -> None:
        for mount in filter(self._current_mount_point, mounts):
            blocker, _ = await self._mounts.unmount(self._planned_disk(mount), mount.point, kill=True)
            if blocker:
                raise TemporaryError(blocker)

    def _current_mount_point(self, mount: MountTarget) -> str:
        """Return where the disk is mounted, even if that is not its configured mount point, or "" if it is not."""
        number = self._planned_disk(mount).current_device_number
        return next((m.point for m in self._mounts.table() if is_mount_of(m, {number}, number_of)), "")

    async def _remove_addresses(self, group: str, addresses: Iterable[str]) -> tuple[AssignedAddress, ...]:
        removed: list[AssignedAddress] = []
        for address in sorted(set(addresses)):
            for assigned in self._addresses.assignments(address):
                if belongs_to_group(assigned, group, farm=self._is_farm(group)):
                    await self._addresses.remove(assigned)
                    removed.append(assigned)
        return tuple(removed)

    def _planned_disk(self, mount: MountTarget) -> Disk:
        """Return the disk as it was when the mount became a fence target. Its path may refer to another by now."""
        return Disk(mount.device, mount.number, mount.seq) if mount.number else self._mounts.disk(mount.device)
