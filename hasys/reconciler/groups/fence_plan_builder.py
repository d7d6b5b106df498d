"""Pure helpers that derive start-order steps and entries of the guard's plan from resource runners."""

from collections.abc import Iterable

from hasys.api.schema.adoption_records import adoption_phase
from hasys.api.schema.kinds import Ref, Resource, kind_name, resource_kind, spec_of
from hasys.guard.fence_plan_entries import (
    AddressEntry,
    CgroupEntry,
    FuseEntry,
    MountEntry,
    PlanEntry,
    RelayEntry,
    SharedAddressEntry,
    StopEntry,
)
from hasys.guard.protocol import Plan
from hasys.lease.frozen_groups import FreezeScope
from hasys.model.adoption import AdoptionPhase
from hasys.model.farm_names import is_instance
from hasys.placement.start_order import Step, StepState
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.groups.resource_runner import ResourceRunner
from hasys.resources.driver import (
    AddressTarget,
    CgroupTarget,
    Driver,
    FenceTarget,
    FuseTarget,
    MountTarget,
    RelayTarget,
    SharedAddressTarget,
    StopTarget,
)
from hasys.resources.orphan_cleanup import OrphanCleaner
from hasys.v1 import objects_pb2 as pb


def to_start_order_step(runner: ResourceRunner, *, leaving: bool, extra_after: Iterable[str] = ()) -> Step:
    """Return a resource's entry in the group's start order, with its state and the resources that precede it.

    If ``leaving`` is set, a resource that is present on this machine counts as up even if it was never started.
    ``extra_after`` names steps that must come first in addition to those in the spec.
    """
    progress = runner.progress
    if leaving and runner.is_present and progress is StepState.WAITING:
        progress = StepState.UP
    spec = runner.resource.spec
    return Step(
        runner.resource.metadata.name,
        progress,
        frozenset((*spec.after, *extra_after)),
        spec.on_start_failure == pb.Continue,
    )


def plan_entries(runners: Iterable[ResourceRunner]) -> tuple[PlanEntry, ...]:
    """Return everything that the guard must undo for these runners, without duplicates and in a stable order."""
    entries = {to_plan_entry(target, runner) for runner in runners for target in runner.driver.fence_targets()}
    return tuple(sorted(entries, key=lambda entry: (type(entry).__name__, entry.resource, str(entry))))


def to_plan_entry(target: FenceTarget, runner: ResourceRunner) -> PlanEntry:
    """Convert a driver's fence target to an entry of the guard's plan."""
    resource = runner.resource.metadata.name
    match target:
        case AddressTarget(interface, address, mac):
            return AddressEntry(interface, address, resource, mac)
        case CgroupTarget(path):
            return CgroupEntry(path, resource)
        case MountTarget(device, point, number, seq):
            return MountEntry(device, point, resource, number, seq)
        case FuseTarget(point):
            return FuseEntry(point, resource)
        case StopTarget(path):
            return StopEntry(path, resource)
        case SharedAddressTarget(interface, address, seed, sticky, balanced, sticky_ports):
            return SharedAddressEntry(interface, address, resource, seed, sticky, balanced, sticky_ports)
        case RelayTarget(interface, address, multicast):
            return RelayEntry(interface, address, resource, multicast)


def freeze_scope(cache: ObjectCache, group: str) -> FreezeScope:
    """Return when the guard may freeze the group instead of fencing it.

    A group without replicated data may keep its data on another server, where a frozen program would hold on to the
    locks that the next node needs. It is therefore frozen only after a stall, during which it has held them anyway.
    The same goes for a group whose clients use the node's own address, where the kernel would accept their connections.
    """
    resources = cache.resources(group).values()
    if (
        is_instance(group)
        or adoption_phase(cache.groups.get(group)) not in (None, AdoptionPhase.ADOPTED)
        or not all(resource_kind(resource).can_freeze(resource) for resource in resources)
    ):
        return FreezeScope.NEVER
    kinds = [resource_kind(resource) for resource in resources]
    has_replicas = any(kind.has_replicas for kind in kinds)
    can_bypass_filter = any(kind.may_publish_node_address for kind in kinds)
    is_behind_filter = any(kind.has_filtered_address for kind in kinds) and not can_bypass_filter
    return FreezeScope.ALWAYS if has_replicas and is_behind_filter else FreezeScope.STALLS


def planned_mounts(plan: Plan | None) -> frozenset[MountTarget]:
    return mounts_in(plan.entries if plan else ())


def mounts_in(entries: Iterable[PlanEntry]) -> frozenset[MountTarget]:
    """Return the mounts among these plan entries."""
    return frozenset(
        MountTarget(entry.device, entry.path, entry.number, entry.seq)
        for entry in entries
        if isinstance(entry, MountEntry)
    )


def serialize_runtime_spec(resource: Resource) -> bytes:
    """Serialize the part of a spec that affects the running resource, which is all but the start-order fields."""
    spec = type(spec_of(resource))()
    spec.CopyFrom(spec_of(resource))
    spec.ClearField("after")
    spec.ClearField("on_start_failure")
    return spec.SerializeToString(deterministic=True)


def is_recreated(new: Resource, old: Resource) -> bool:
    """Return whether the resource was deleted and created again under the same name."""
    return type(new) is not type(old) or new.metadata.uid != old.metadata.uid


def abandon_stuck_disks(runners: Iterable[ResourceRunner]) -> bool:
    """If only disks that could not be released are left, stop trying to release them and return True.

    This happens when a move is rolled back because a disk was busy. The new epoch takes the disk over as it is.
    """
    present = [runner for runner in runners if runner.is_present]
    if not all(runner.driver.can_keep_running for runner in present):
        return False
    for runner in present:
        runner.cancel_stop()
    return True


def can_take_over(driver: Driver, runner: ResourceRunner) -> bool:
    """Return whether ``driver`` can take over the runner's resource without stopping it.

    Both must have the same fence targets, which are the addresses, processes and mounts that fencing removes.
    """
    targets = driver.fence_targets()
    return bool(targets) and targets == runner.driver.fence_targets() and driver.can_take_over(runner.driver)


def ref_of(resource: Resource) -> Ref:
    """Return the reference that identifies a resource among all objects."""
    return Ref(kind_name(resource), resource.metadata.group, resource.metadata.name)


def restart_command_entries(cache: ObjectCache, cleaner: OrphanCleaner, group: str) -> tuple[PlanEntry, ...]:
    """Return plan entries for the processes that the restart commands of a group's monitors may leave running."""
    return tuple(
        CgroupEntry(str(cleaner.cgroup_path(group, name)), name)
        for name, monitor in sorted(cache.monitors(group).items())
        if monitor.spec.restart.command
    )
