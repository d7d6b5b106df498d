"""From units to steps of the flow and entries of the guard's plan. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from hasys.api.schema.kinds import Ref, Resource, kind_name
from hasys.guard.entries import AddressEntry, CgroupEntry, FuseEntry, MountEntry, PlanEntry, RelayEntry, SharedEntry
from hasys.guard.protocol import Plan
from hasys.placement.flow import Progress, Step
from hasys.reconciler.cache import ObjectCache
from hasys.reconciler.unit import ResourceRunner
from hasys.resources.leftovers import OrphanCleaner
from hasys.resources.port import (
    AddressTarget,
    CgroupTarget,
    Driver,
    FenceTarget,
    FuseTarget,
    MountTarget,
    RelayTarget,
    SharedAddressTarget,
)
from hasys.v1 import objects_pb2 as pb


def to_step(runner: ResourceRunner, *, leaving: bool, extra_after: Iterable[str] = ()) -> Step:
    """The unit for the flow; ``leaving``: what is on this machine counts as up, started or not; ``extra_after``: what it
    comes after beside what its spec names."""
    progress = runner.progress
    if leaving and runner.is_present and progress is Progress.WAITING:
        progress = Progress.UP
    spec = runner.resource.spec
    return Step(
        runner.resource.metadata.name,
        progress,
        frozenset((*spec.after, *extra_after)),
        spec.on_start_failure == pb.Continue,
    )


def plan_entries(runners: Iterable[ResourceRunner]) -> tuple[PlanEntry, ...]:
    """What the guard must undo, each once and always in the same order."""
    entries = {to_plan_entry(target, runner) for runner in runners for target in runner.driver.fence_targets()}
    return tuple(sorted(entries, key=lambda entry: (type(entry).__name__, entry.resource, str(entry))))


def to_plan_entry(target: FenceTarget, runner: ResourceRunner) -> PlanEntry:
    """What a driver may leave, for the guard's plan."""
    resource = runner.resource.metadata.name
    match target:
        case AddressTarget(interface, address):
            return AddressEntry(interface, address, resource)
        case CgroupTarget(path):
            return CgroupEntry(path, resource)
        case MountTarget(device, point, number, seq):
            return MountEntry(device, point, resource, number, seq)
        case FuseTarget(point):
            return FuseEntry(point, resource)
        case SharedAddressTarget(interface, address, seed, sticky, balanced):
            return SharedEntry(interface, address, resource, seed, sticky, balanced)
        case RelayTarget(interface, address, multicast):
            return RelayEntry(interface, address, resource, multicast)


def planned_mounts(plan: Plan | None) -> frozenset[MountTarget]:
    return mounts_in(plan.entries if plan else ())


def mounts_in(entries: Iterable[PlanEntry]) -> frozenset[MountTarget]:
    """The mounts among these entries."""
    return frozenset(
        MountTarget(entry.device, entry.path, entry.number, entry.seq)
        for entry in entries
        if isinstance(entry, MountEntry)
    )


def runtime_spec(resource: Resource) -> bytes:
    """The part of a spec whose change concerns what runs: all but the flow."""
    spec = type(resource.spec)()
    spec.CopyFrom(resource.spec)  # type: ignore[arg-type]  # the same type as the line above says
    spec.ClearField("after")
    spec.ClearField("on_start_failure")
    return spec.SerializeToString(deterministic=True)


def is_recreated(new: Resource, old: Resource) -> bool:
    """Deleted and made again under the same name."""
    return type(new) is not type(old) or new.metadata.uid != old.metadata.uid


def abandon_stuck_disks(runners: Iterable[ResourceRunner]) -> bool:
    """A group comes back to where it is, because a disk could not leave: that one is taken over as it is. True when
    nothing else is left."""
    present = [runner for runner in runners if runner.is_present]
    if not all(runner.driver.can_keep_running for runner in present):
        return False
    for runner in present:
        runner.abandon()
    return True


def can_take_over(driver: Driver, runner: ResourceRunner) -> bool:
    """Another resource leaves the very same on this machine: it takes over what the unit has, without a stop."""
    targets = driver.fence_targets()
    return bool(targets) and targets == runner.driver.fence_targets() and driver.can_take_over(runner.driver)


def ref_of(resource: Resource) -> Ref:
    """The name of a resource among all objects."""
    return Ref(kind_name(resource), resource.metadata.group, resource.metadata.name)


def restart_command_entries(cache: ObjectCache, cleaner: OrphanCleaner, group: str) -> tuple[PlanEntry, ...]:
    """What restart commands of a group's monitors may leave running, for the guard to undo."""
    return tuple(
        CgroupEntry(str(cleaner.cgroup_path(group, name)), name)
        for name, monitor in sorted(cache.monitors(group).items())
        if monitor.spec.restart.command
    )
