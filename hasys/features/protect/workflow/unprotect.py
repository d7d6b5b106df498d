"""Plan the removal of a group's protection: find the node that has the current data, and what returns to it."""

import shlex
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from hasys.api.schema.group_placement import named_groups
from hasys.api.schema.kinds import Ref, ref_of, unwrap_resource
from hasys.api.schema.kinds.scheduled_jobs import list_sources
from hasys.api.schema.node_steps import service_steps
from hasys.api.schema.unfinished_commands import is_obsolete
from hasys.conversion.placement_input import group_of
from hasys.model import guests
from hasys.model.coded_messages import concat, msg
from hasys.model.data_restore import partly_restored_message
from hasys.model.errors import NotFound, Refused
from hasys.model.scheduled_jobs import is_timer
from hasys.model.service_protection import BOOT_UNITS_LABEL, FSTAB_LABEL, LINKS_LABEL, DataDisk, Handback
from hasys.placement.replicated_data import data_of, records_of
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.installation import rollback
from hasys.workflows.node_calls import (
    CallError,
    call_step,
    reachable_servers,
)
from hasys.workflows.tracking import (
    find_interrupted,
)

if TYPE_CHECKING:
    from hasys.api.client import Client

COMMAND = "hasys unprotect"


@dataclass(frozen=True, slots=True)
class UnprotectPlan:
    """The effects of removing the protection of a group."""

    handback: Handback
    addresses: Sequence[str] = ()
    abandoned: Sequence[Ref] = ()
    """The programs and shares that have no systemd unit, and that therefore stay stopped."""
    has_backups: bool = False
    """Whether hasys archives the WAL of a database in the group."""
    undo: rollback.Undo | None = None
    """Set if the interrupted installation of a module is undone instead."""


async def plan_unprotect(cluster: Client, name: str) -> UnprotectPlan:
    """Check that the protection can be removed now, without changing anything. Raises :class:`Refused`."""
    record = await find_interrupted(cluster, name)
    if record is not None and (undo := rollback.Undo.load(record)) is not None:
        group = await rollback.find_group(cluster, name)
        if group is None or not (undo.has_managed_data or is_obsolete(record, group)):
            return UnprotectPlan(undo.handback, undo=undo)
    return await plan_handback(cluster, name)


async def plan_handback(cluster: Client, name: str) -> UnprotectPlan:
    """Return the plan for a stored group, or for the rest of the handback of a deleted one."""
    groups = {obj.group.metadata.name: obj.group for obj in (await cluster.list("Group")).objects}
    if name not in groups:
        plan = UnprotectPlan(await _load_handback(cluster, name))
    else:
        group = groups[name]
        if group.spec.mode == pb.GroupSpec.Farm or group.metadata.owner:
            raise Refused(
                msg(
                    "unprotect.farm",
                    "{group} is a farm, which runs on all nodes; run 'hasys config delete group {group}', and enable "
                    "the service on each node that should keep it",
                    group=group.metadata.owner or name,
                )
            )
        await _check_no_dependents(cluster, name, list(groups.values()))
        plan = describe_group(group, (await cluster.list("", name)).objects)
    if plan.handback.holder not in await reachable_servers(cluster):
        raise rollback.holder_unreachable_error(plan.handback.holder, name)
    return plan


def format_remedy(group: str) -> str:
    """Return the stored remedy of every command that can be interrupted while it hands a service over or back."""
    return f"{COMMAND} {group}"


def find_holder(group: pb.Group, resources: Sequence[pb.Object]) -> str:
    """Return the node that has the group's current data. Raises :class:`Refused` if no single node is known to."""
    status, nodes = group.status, [node.name for node in sorted(group.spec.nodes, key=lambda node: -node.priority)]
    if status.restore.unfinished:  # Nothing would keep systemd from starting the service on mixed files.
        raise Refused(partly_restored_message(group.metadata.name))
    if len(nodes) == 1:
        return nodes[0]
    view = group_of(group, {ref_of(obj): obj for obj in resources})
    all_data = records_of(view) if view.deleting else data_of(view)  # The resources are deleted before their group.
    primaries = {data.last_primary for data in all_data} - {""}
    is_outdated = any(
        data.is_undecided or (data.proves_sync and data.last_primary not in ("", *data.current_nodes))
        for data in all_data
    )
    if len(primaries) > 1 or is_outdated:
        raise Refused(
            msg(
                "unprotect.holder_unknown",
                "no single node is known to have all current data of {group}; get the group running first (see "
                "'hasys status {group}')",
                group=group.metadata.name,
            )
        )
    # If the replication never started, the data is still where the administrator had it.
    sources = (str(getattr(item.spec, "first_copy", "")) for item in filter(None, map(unwrap_resource, resources)))
    return next(filter(None, (*primaries, *sources, status.assignment.node, status.assignment.last_node, *nodes)))


def describe_group(group: pb.Group, objects: Sequence[pb.Object]) -> UnprotectPlan:
    """Return the plan for a group with the given objects. Raises :class:`Refused` if it cannot return a disk."""
    resources = _in_start_order([obj for obj in objects if unwrap_resource(obj) is not None])
    holder, name = find_holder(group, resources), group.metadata.name
    handback = Handback(
        group=name,
        holder=holder,
        nodes=tuple(node.name for node in group.spec.nodes),
        units=tuple(obj.systemd_unit.spec.unit for obj in resources if obj.HasField("systemd_unit")),
        directories=tuple(o.replicated_directory.spec.path for o in resources if o.HasField("replicated_directory")),
        databases=tuple(obj.postgresql.spec.cluster for obj in resources if obj.HasField("postgresql")),
        boot_units=read_boot_units(resources),
        guests=list_guests(group),
        disks=list_disks(resources),
    )
    if any(
        obj.WhichOneof("kind") in ("shared_disk", "replicated_volume") and not _is_from_fstab(obj) for obj in resources
    ):
        problem = msg(
            "unprotect.disk",
            "group {group} keeps its data on a disk that only hasys mounts; run these commands on {node} instead, add "
            "the mount to /etc/fstab there, and never mount a shared disk on two nodes",
            group=name,
            node=holder,
        )
        raise Refused(concat(problem, *(f"\n  {command}" for command in _disk_commands(handback, resources))))
    return UnprotectPlan(
        handback,
        addresses=[obj.virtual_ip.spec.address.partition("/")[0] for obj in resources if obj.HasField("virtual_ip")],
        abandoned=[
            ref_of(obj)
            for obj in resources
            if obj.WhichOneof("kind") in ("application", "database", "share", "load_balancer", "ocf_resource")
            and not (handback.guests and ref_of(obj).name == f"{name}-machine")
        ],
        has_backups=any(obj.postgresql.spec.HasField("backup") for obj in resources),
    )


def list_guests(group: pb.Group) -> dict[str, str]:
    """Return the directory of the group's libvirt guest by the guest's name, if it has one."""
    module, answers = group.spec.module.name, dict(group.spec.module.answers)
    return (
        {answers["domain"]: answers["folder"]}
        if module == guests.MODULE and {"domain", "folder"} <= answers.keys()
        else {}
    )


def read_boot_units(objects: Sequence[pb.Object]) -> dict[str, tuple[str, ...]]:
    """Return, for each unit of an application, the units that were enabled before it was protected."""
    return {
        unit.spec.unit: tuple(unit.metadata.labels[BOOT_UNITS_LABEL].split())
        for unit in (obj.systemd_unit for obj in objects)
        if BOOT_UNITS_LABEL in unit.metadata.labels
    }


def _is_from_fstab(obj: pb.Object) -> bool:
    """Return whether this is a disk that ``hasys protect`` has taken over. Others may need more than a mount."""
    return FSTAB_LABEL in obj.shared_disk.metadata.labels


def list_disks(objects: Sequence[pb.Object]) -> tuple[DataDisk, ...]:
    """Return the shared disks that came from /etc/fstab."""
    specs = (obj.shared_disk.spec for obj in objects if _is_from_fstab(obj))
    return tuple(DataDisk(spec.device, spec.mount_point, spec.fs_type or "ext4", tuple(spec.options)) for spec in specs)


def list_links(objects: Sequence[pb.Object]) -> list[str]:
    """Return the symbolic links through which the services reach those disks."""
    labels = (obj.shared_disk.metadata.labels.get(LINKS_LABEL, "") for obj in objects)
    return sorted({link for label in labels for link in shlex.split(label)})


def _disk_commands(handback: Handback, resources: Sequence[pb.Object]) -> Iterator[str]:
    """Yield the commands that return the services of a group whose data is on a DRBD volume or a shared disk."""
    group = handback.group
    if jobs := [name for obj in resources for name in list_sources(obj.scheduled_jobs)]:
        options = (f"--unit={name}" if is_timer(name) else f"--path={name}" for name in jobs)
        yield shlex.join(["hasys", "unprotect", group, *options, "--yes"])
    volumes = [obj.replicated_volume for obj in resources if obj.HasField("replicated_volume")]
    for volume in volumes:  # The DRBD configuration names the disk only until the volume is removed.
        yield f"disk_{volume.metadata.name.replace('-', '_')}=$(drbdadm sh-ll-dev {volume.spec.drbd_resource})"
    if volumes:
        others = (ref_of(obj) for obj in resources if not obj.HasField("replicated_volume"))
        if names := " ".join(f"{ref.kind.lower()}/{ref.name}" for ref in others):
            yield f"hasys config delete -g {group} {names}"
        yield from (f"hasys data volume remove {volume.metadata.name} -g {group}" for volume in volumes)
    yield f"hasys config delete group {group}"
    for volume in volumes:
        yield f"mount $disk_{volume.metadata.name.replace('-', '_')} {shlex.quote(volume.spec.mount_point)}"
    for disk in (obj.shared_disk.spec for obj in resources if obj.HasField("shared_disk")):
        yield shlex.join(["mount", disk.device, disk.mount_point])
    yield from (f"systemctl enable --now {unit}" for unit in handback.units)
    yield from (shlex.join(["virsh", verb, name]) for name in handback.guests for verb in ("autostart", "start"))


def _in_start_order(objects: Sequence[pb.Object]) -> list[pb.Object]:
    """Sort resources so that each follows those in its ``after`` field. The store admits no cycles."""
    after = {ref_of(obj).name: member.spec.after for obj in objects if (member := unwrap_resource(obj)) is not None}
    depth = dict.fromkeys(after, 0)
    for _ in after:
        depth = {name: 1 + max((depth.get(other, 0) for other in after[name]), default=0) for name in after}
    return sorted(objects, key=lambda obj: depth[ref_of(obj).name])


async def _check_no_dependents(cluster: Client, name: str, groups: Sequence[pb.Group]) -> None:
    """Refuse if another group needs this one, names it in a placement rule, or serves reads from its replicas."""
    monitors = (obj.monitor for obj in (await cluster.list("Monitor")).objects)
    dependents = {
        group.metadata.name for group in groups if name in (*group.spec.needs, *named_groups(group.spec).values())
    }
    dependents |= {monitor.metadata.group for monitor in monitors if monitor.spec.copy.group == name} - {name}
    if dependents:
        raise Refused(
            msg(
                "unprotect.dependents",
                "other groups depend on {group}; unprotect or delete them first: {names}",
                group=name,
                names=", ".join(sorted(dependents)),
            )
        )


async def _load_handback(cluster: Client, name: str) -> Handback:
    """Return the unfinished handback of a deleted group. Raises :class:`NotFound` if no reachable node has one.

    A record is obsolete if the holder has removed its own, which it does last, or if a group has a unit or disk again.
    """
    reachable = await reachable_servers(cluster)
    claimed = {obj.systemd_unit.spec.unit for obj in (await cluster.list("SystemdUnit")).objects}
    claimed |= {obj.shared_disk.spec.device for obj in (await cluster.list("SharedDisk")).objects}
    failure: CallError | None = None
    for node in reachable:
        try:
            handback = await call_step(cluster, node, service_steps.load(name))
        except CallError as error:  # It need not be the holder.
            failure = error
            continue
        if (
            handback
            and (handback.holder == node or handback.holder not in reachable)
            and claimed.isdisjoint((*handback.units, *(disk.device for disk in handback.disks)))
        ):
            return handback
    raise failure or NotFound(
        msg("unprotect.group_not_found", "there is no group {group}; 'hasys status' lists them", group=name)
    )
