"""Release a group on this node: remove everything that is left of it, or leave it running for another manager."""

import logging
from collections.abc import Collection, Iterable
from contextlib import suppress
from functools import partial

import anyio
from anyio import to_thread

from hasys.api.schema.virtual_ip_interfaces import interface_on
from hasys.guard.client import ReleaseBlocked
from hasys.guard.fence_plan_entries import Address, AnyAddress, CgroupEntry, FuseEntry
from hasys.model.coded_messages import msg
from hasys.model.farm_names import node_of
from hasys.reconciler.groups.fence_plan_builder import planned_mounts, ref_of
from hasys.reconciler.groups.node_context import NodeContext
from hasys.reconciler.groups.resource_runner import ResourceRunner
from hasys.resources.driver import MountTarget
from hasys.resources.replicated_directory import mount_points
from hasys.resources.spec_defaults import address_of
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

PROBE_DELAYS = (0.1, 1.02, 0.75)
"""The seconds between the requests to release a group with a disk.

The guard uses the result of a probe once, and only within a second. After the long delay, all probes start together.
"""


class GroupReleaser:
    """Releases one group. It runs repeatedly, so that anything added manually later is removed too."""

    def __init__(self, group: str, context: NodeContext) -> None:
        self._group = group
        self._context = context
        self._foreign: dict[tuple[str, str], str] = {}
        """The last message, by event reason and resource, about a disk that is in use here although it must not be."""
        self._known_resources: set[str] | None = None
        """The UIDs of the group's resources when the drop-ins were last considered."""

    async def remove_unused_drop_ins(self, *, is_deleted: bool) -> None:
        """Remove the systemd drop-ins of the group's deleted resources. It searches only after a possible deletion."""
        cache = self._context.cache
        if not cache.synced or cache.stale:
            return
        resources = list(cache.resources(self._group).values())
        uids = {resource.metadata.uid for resource in resources}
        if is_deleted or self._known_resources is None or self._known_resources - uids:
            await self._context.cleaner.remove_unused_drop_ins(self._group, resources)
        self._known_resources = uids

    async def release(self, epoch: int, *, expected: bool = True) -> str:
        """Remove what is left of the group and confirm the release. Return what blocks it, or "" on success.

        ``expected`` says that the group ran here, so that leftover addresses are not reported as foreign.
        """
        context = self._context
        plan = context.guard.plan_of(self._group)
        addresses = {entry.address for entry in (plan.entries if plan else ()) if isinstance(entry, AnyAddress)}
        # Spare the addresses of the local instance.
        is_remote_instance = node_of(self._group) not in ("", context.node)
        virtual_ips = {
            address_of(resource.spec): resource
            for resource in context.cache.resources(self._group).values()
            if isinstance(resource, pb.VirtualIP)
            and not context.registrar.find_local_address_conflict(resource)
            and not is_remote_instance
        }
        cgroups = [entry.path for entry in (plan.entries if plan else ()) if isinstance(entry, CgroupEntry)]
        removed = await context.cleaner.clean_group(
            self._group, addresses | virtual_ips.keys(), sorted(planned_mounts(plan)), cgroups
        )
        if fuse_mounts := [entry.path for entry in (plan.entries if plan else ()) if isinstance(entry, FuseEntry)]:
            await to_thread.run_sync(mount_points.abort_and_unmount, fuse_mounts)
        for assigned in removed:
            if not expected and assigned.address in virtual_ips:
                cause = msg(
                    "agent.foreign_address",
                    "{address}/{prefix} was on {interface} although this node does not run the group",
                    address=assigned.address,
                    prefix=assigned.prefix,
                    interface=assigned.interface,
                )
                context.reporter.record_event("ForeignAddressRemoved", ref_of(virtual_ips[assigned.address]), 0, cause)
        await self._release_unassigned_disks(planned_mounts(plan))
        if epoch <= context.guard.released_epoch(self._group):
            context.guard.forget_fenced_plan(self._group)
            return ""
        try:
            await self._confirm_release(epoch, PROBE_DELAYS if planned_mounts(plan) else ())
        except ReleaseBlocked as entry:
            log.warning("%s: cannot release the group: %s", self._group, entry)
            await context.cleaner.fail_stuck_io(planned_mounts(plan))
            return str(entry)
        return ""

    async def _confirm_release(self, epoch: int, delays: Iterable[float]) -> None:
        """Ask the guard, and again after each delay while it refuses.

        On a slow machine, the guard's probe of a disk ends only after the first request. Its result would be outdated
        before another round of the cleanup has ended, so the group could never be released.
        """
        for delay in delays:
            with suppress(ReleaseBlocked):
                return await self._context.guard.release(self._group, epoch)
            await anyio.sleep(delay)
        return await self._context.guard.release(self._group, epoch)

    async def _release_unassigned_disks(self, planned: Collection[MountTarget]) -> None:
        """Release disks that are in use here although this node does not hold the group.

        Either an administrator mounted the disk manually, or a fence unmounted the ``planned`` mounts but left a
        replicated volume in the Primary role.
        """
        cleaner = self._context.cleaner
        for resource in list(self._context.cache.resources(self._group).values()):
            if isinstance(resource, pb.SharedDisk | pb.ReplicatedVolume):
                mount = MountTarget(resource.spec.device, resource.spec.mount_point)
                self._record_event_if_changed("ForeignMount", resource, await cleaner.unmount_unmanaged_mount(mount))
            if isinstance(resource, pb.ReplicatedVolume):
                clear = partial(cleaner.kill_device_holders, mount) if mount in planned else None
                message = await cleaner.drbd.demote_stray(resource.spec.drbd_resource, resource.spec.device, clear)
                self._record_event_if_changed("ForeignPrimary", resource, message)

    def _record_event_if_changed(
        self, reason: str, resource: pb.SharedDisk | pb.ReplicatedVolume, message: str
    ) -> None:
        """Record an event unless its message is the same as last time. An empty message ends the problem."""
        key = reason, resource.metadata.name
        if message and self._foreign.get(key) != message:
            self._context.reporter.record_event(reason, ref_of(resource), 0, message)
        elif not message and self._foreign.get(key):
            self._context.reporter.record_event("ProblemResolved", ref_of(resource), 0, reason)
        self._foreign[key] = message


async def detach_group(context: NodeContext, group: str, epoch: int, runners: Iterable[ResourceRunner]) -> None:
    """Stop supervising the resources, take them out of the fence plan, and undo what ties them to hasys.

    ``epoch`` is the last one that was assigned to this node, or 0. After a ``HasysError``, call this again.
    """
    runners = list(runners)
    for runner in runners:
        await runner.cancel_and_wait()
    await context.replicas.suspend(group)
    addresses = [
        Address(interface, address_of(resource.spec))
        for resource in context.cache.resources(group).values()
        if isinstance(resource, pb.VirtualIP) and (interface := interface_on(resource.spec, context.node))
    ]
    await context.guard.detach(group, epoch, addresses)
    for runner in runners:
        await runner.driver.detach()
    await context.cleaner.abandon_group(group)
