"""Takes away what is on this machine of a group that has no business here."""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable
from glob import glob
from pathlib import Path

from hasys.disks.device import Disk, number_of
from hasys.disks.family import is_mount_of
from hasys.resources import load_balancer
from hasys.resources.addresses import AddressTable, AssignedAddress
from hasys.resources.cgroup import GROUPS_DIR, HUNG_AFTER_SECONDS, Cgroup
from hasys.resources.drbd import DrbdAdmin
from hasys.resources.farm_ip import belongs_to_group
from hasys.resources.ipvs import Ipvs, KernelIpvs
from hasys.resources.mounts import MountManager
from hasys.resources.output import OutputFiles
from hasys.resources.port import MountTarget, TemporaryError
from hasys.resources.records import RuntimeRecords
from hasys.resources.systemctl import Systemctl
from hasys.resources.systemd_unit import clean_up_after_fence


class OrphanCleaner:
    """One per agent. ``base`` is the directory of this node's cgroups."""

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
        """``is_farm``: whether every node of the group serves its addresses."""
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
        """Where the processes of a resource or monitor of a group live."""
        return self._groups_dir / group / name

    async def clean_group(
        self, group: str, addresses: Iterable[str], mounts: Iterable[MountTarget], cgroups: Iterable[str]
    ) -> tuple[AssignedAddress, ...]:
        """Remove the addresses, kill the group's processes and those in ``cgroups`` (paths), unmount, forget its
        records. Returns the addresses that were found.

        Raises ``TemporaryError`` naming what stays; then nothing may be released.
        """
        removed = await self._remove_addresses(group, addresses)
        cgroup = Cgroup(self._groups_dir / group)
        if cgroup.path.exists():
            await cgroup.destroy(allow_hung_after=HUNG_AFTER_SECONDS)
        for match in (match for path in cgroups for match in glob(path)):
            await Cgroup(Path(match)).destroy(allow_hung_after=HUNG_AFTER_SECONDS)
        await self._unmount(mounts)
        if self._systemctl is not None:
            await clean_up_after_fence(self._systemctl, self._records.read_group(group))
        await load_balancer.clean_up_after_fence(self._ipvs, self._records.read_group(group))
        self._records.delete_group(group)
        self._outputs.remove_group(group)
        return removed

    async def clean_deleted(
        self, group: str, addresses: Iterable[str], mounts: Iterable[MountTarget], known: Container[str]
    ) -> None:
        """Remove addresses and mounts, and kill the processes of resources that are not ``known`` (by name): resources
        that were deleted while no agent was there. Raises ``TemporaryError``."""
        await self._remove_addresses(group, addresses)
        for cgroup in Cgroup(self._groups_dir / group).children():
            if cgroup.path.name not in known:
                await cgroup.destroy(allow_hung_after=HUNG_AFTER_SECONDS)
                self._records.delete(group, cgroup.path.name)
        await self._unmount(mounts)

    async def unmount_foreign(self, mount: MountTarget) -> str:
        """A mount that nobody of us made, where it must not be: unmounted if nobody uses it. Returns what was found."""
        point = self._mounted_at(mount)
        if not point:
            return ""
        blocker = await self._mounts.unmount(self._planned_disk(mount), mount.point, kill=False)
        finding = f"{mount.device} was mounted on {point}"
        return f"{finding} and stays: {blocker}: unmount it" if blocker else finding

    async def kill_holders(self, mount: MountTarget) -> str:
        """End who has the device itself open, though nothing of it is mounted. Returns who stays."""
        return await self._mounts.unmount(self._planned_disk(mount), mount.point, kill=True, include_device=True)

    async def _unmount(self, mounts: Iterable[MountTarget]) -> None:
        for mount in filter(self._mounted_at, mounts):
            blocker = await self._mounts.unmount(self._planned_disk(mount), mount.point, kill=True)
            if blocker:
                raise TemporaryError(blocker)

    def _mounted_at(self, mount: MountTarget) -> str:
        """Where the disk is mounted here, be it elsewhere than it should be; "" when it is not."""
        number = self._planned_disk(mount).current_number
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
        """As it was when it was planned: its name may lead to another one now."""
        return Disk(mount.device, mount.number, mount.seq) if mount.number else self._mounts.disk(mount.device)
