"""Put a running application, or a systemd service that has no module, into a new group.

The group first has only the node on which the service runs. The other nodes are changed and added only after the
service has answered at the virtual IP. A failed attempt therefore cannot fail over, and replaces no files elsewhere.
"""

import asyncio
import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING

from hasys.api.schema.kinds import Ref, metadata, ref_of
from hasys.api.schema.linked_units import find_anchor, get_linked_units
from hasys.api.schema.manifest import Manifests, load
from hasys.api.schema.node_steps import service_steps
from hasys.api.schema.prose_fields import get_prose
from hasys.api.schema.reasons import redundancy_reason
from hasys.api.schema.replica_progress import describe_replica_progress
from hasys.features.protect.workflow import service_manifest
from hasys.features.protect.workflow.disks import check_links, check_standbys, check_unused
from hasys.features.protect.workflow.handback import carry_out
from hasys.features.protect.workflow.jobs import add_jobs, has_job_differences, hold_jobs, wait_for_runs
from hasys.features.protect.workflow.unprotect import (
    UnprotectPlan,
    format_remedy,
    list_disks,
    list_guests,
    list_links,
    plan_unprotect,
    read_boot_units,
)
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.manager_protection import MANAGER_UNIT
from hasys.model.message_codes import NO_REASON, Reason, ReasonKind
from hasys.model.scheduled_jobs import JobPlan
from hasys.model.service_protection import (
    DATA_LINKS_LABEL,
    Findings,
    Handback,
    Listener,
    Prerequisites,
    ServiceProfile,
    Takeover,
)
from hasys.util.waiting import Attempts
from hasys.v1 import objects_pb2 as pb
from hasys.workflows import manager_protection
from hasys.workflows.installation.modules import READY_TIMEOUT_SECONDS
from hasys.workflows.installation.rollback import Undo, find_group
from hasys.workflows.manifests.apply import apply_manifests
from hasys.workflows.new_services.directory import allows_split_brain
from hasys.workflows.node_calls import (
    call_step,
    reachable_servers,
)
from hasys.workflows.node_selection import eligible_nodes
from hasys.workflows.per_site_virtual_ips import GroupAddresses, VirtualAddress, resolve_addresses
from hasys.workflows.progress import ProgressCallback, ignore_progress
from hasys.workflows.tracking import find_interrupted, track_command, wait_for_abandoned_steps
from hasys.workflows.wait import wait_until_running

if TYPE_CHECKING:
    from hasys.api.client import Client

LISTEN_TIMEOUT_SECONDS = 120.0
"""The time that a started service gets to open its port."""
REDUNDANCY_TIMEOUT_SECONDS = 30.0
"""The time to wait for the initial sync, which continues in the background if there is much data."""
POLL_SECONDS = 0.5


@dataclass(frozen=True, slots=True)
class ProtectPlan:
    """A group that the cluster would accept."""

    profile: ServiceProfile
    group: str
    nodes: Sequence[str]
    addresses: GroupAddresses | None
    manifest: str
    trial_manifest: str
    """The manifest with only the first node."""
    jobs: JobPlan = field(default_factory=JobPlan)


async def select_nodes(cluster: Client, local_node: str, requested: Sequence[str]) -> list[str]:
    """Return the nodes of the new group, starting with ``local_node``. Raises :class:`Refused`."""
    servers = await eligible_nodes(cluster)
    nodes = list(dict.fromkeys((local_node, *(requested or servers))))
    if unknown := [node for node in nodes if node not in servers]:
        raise Refused(
            msg(
                "module_install.ineligible_node",
                "{node} cannot run groups; choose from {names}",
                node=unknown[0],
                names=", ".join(servers),
            )
        )
    reachable = await reachable_servers(cluster)
    if unreachable := [node for node in nodes if node not in reachable]:
        raise Refused(
            msg(
                "protect.node_unreachable",
                "{node} is not Ready; wait for it, or choose the nodes with --node",
                node=unreachable[0],
            )
        )
    return nodes


@dataclass(frozen=True, slots=True)
class Claims:
    """What the existing groups protect."""

    units: Mapping[str, str]
    """The group of each systemd unit, libvirt guest, and PostgreSQL data directory that is not Debian's."""
    paths: Mapping[str, str]
    """The group of each replicated directory."""


async def read_claims(cluster: Client) -> Claims:
    """Return what the existing groups protect."""
    units = {obj.systemd_unit.spec.unit: ref_of(obj).group for obj in (await cluster.list("SystemdUnit")).objects}
    for obj in (await cluster.list("PostgreSQL")).objects:
        name = obj.postgresql.spec.cluster
        units[name if name.startswith("/") else f"postgresql@{name.replace('/', '-')}.service"] = ref_of(obj).group
    for obj in (await cluster.list("Group")).objects:
        units |= dict.fromkeys(list_guests(obj.group), obj.group.metadata.name)
    directories = (await cluster.list("ReplicatedDirectory")).objects
    paths = {obj.replicated_directory.spec.path: ref_of(obj).group for obj in directories}
    return Claims(units, paths)


async def check_not_protected(cluster: Client, unit: str, group: str = "", database: str = "") -> None:
    """Raise :class:`Refused` if a group already runs the unit, or already has the name ``group``.

    ``database`` is the directory of the PostgreSQL server that the unit starts, if it starts one.
    """
    units = (await read_claims(cluster)).units
    if owner := units.get(unit) or units.get(database):
        raise Refused(
            msg(
                "protect.already_protected",
                "group {group} already protects {unit}; see 'hasys status {group}'",
                unit=unit,
                group=owner,
            )
        )
    await require_new_group(cluster, group)


async def require_new_group(cluster: Client, group: str) -> None:
    """Raise :class:`Refused` if the group exists."""
    if any(obj.group.metadata.name == group for obj in (await cluster.list("Group")).objects):
        raise Refused(
            msg(
                "protect.group_exists",
                t"group {group} already exists; choose another --group, or omit --address and --node to add to it",
            )
        )


async def check_no_unfinished_handover(cluster: Client, unit: str) -> None:
    """Raise :class:`Refused` if a unit that is not running may be waiting for ``hasys unprotect``.

    Its disk may be unmounted then, so that a start by hand would give it an empty directory.
    """
    for obj in (await cluster.list("Cluster")).objects:
        for record in obj.cluster.status.unfinished_commands:
            if record.remedy == format_remedy(record.group):
                raise Refused(
                    msg(
                        "protect.stopped_by_command",
                        "a command that has not finished may have stopped {unit} and unmounted its data; do not start "
                        "it by hand, but first run '{command}'",
                        unit=unit,
                        command=record.remedy,
                    )
                )


async def check_other_nodes(cluster: Client, nodes: Sequence[str], needed: Prerequisites) -> Findings:
    """Return what the nodes lack, each line starting with the node's name."""
    findings = Findings()
    for node in nodes:
        if node != needed.source:
            findings += (await call_step(cluster, node, service_steps.check(needed))).on_node(node)
    return findings


async def plan_protect(
    cluster: Client,
    profile: ServiceProfile,
    group: str,
    nodes: Sequence[str],
    address: VirtualAddress | None,
    site_addresses: Sequence[str] = (),
) -> ProtectPlan:
    """Render the manifest, and check that the addresses are free and that the cluster accepts it."""
    addresses = None if address is None else await resolve_addresses(cluster, nodes, address, site_addresses)
    both_may_write = await allows_split_brain(cluster)
    manifest, trial = (
        service_manifest.render_manifest(profile, group, names, addresses, both_may_write=both_may_write)
        for names in (nodes, nodes[:1])
    )
    for text in (manifest, trial):
        await check_manifests(cluster, load_manifest(text))
    return ProtectPlan(profile, group, nodes, addresses, manifest, trial)


async def check_manifests(cluster: Client, manifests: Manifests) -> None:
    """Raise :class:`Refused` if the cluster would reject the manifests."""
    async for _ in apply_manifests(cluster, manifests, READY_TIMEOUT_SECONDS, dry_run=True):
        pass


def load_manifest(text: str) -> Manifests:
    return load([(msg("protect.manifest_source", "the proposed group"), text)])


async def execute_protect(
    cluster: Client,
    plan: ProtectPlan,
    timeout: float,
    is_listening: Callable[[Listener, str], bool],
    on_progress: ProgressCallback = ignore_progress,
) -> None:
    """Stop the service and start it in its group. After any failure, call :func:`roll_back`.

    ``is_listening`` returns whether the first node serves a listener's port at an address.
    """
    profile, (source, *others) = plan.profile, plan.nodes
    names = ", ".join(profile.units)
    # With this record, 'hasys unprotect' restores the service even if this process is killed before the group exists.
    await call_step(cluster, source, service_steps.save(_initial_state(profile, plan.group)))
    command = "hasys manager protect" if profile.unit == MANAGER_UNIT else "hasys protect"
    # The group runs before it has its other nodes.
    async with track_command(
        cluster, plan.group, command, format_remedy(plan.group), expiry=pb.UnfinishedCommand.Never
    ):
        on_progress(msg("protect.restarting", "restarting {unit} in group {group}", unit=names, group=plan.group))
        await hold_jobs(cluster, plan.group, source, plan.jobs)
        await wait_for_runs(cluster, plan.group, source, plan.jobs, on_progress)
        await take_over_units(cluster, source, profile)
        await wait_until_running(cluster, await _apply(cluster, plan.trial_manifest, timeout), timeout)
        if plan.addresses is not None and profile.main_listener is not None:
            await _wait_until_listening(
                profile, profile.main_listener, str(plan.addresses.address.ip), is_listening, timeout
            )
        await call_step(cluster, source, service_steps.forget(plan.group))
        for node in others:
            on_progress(msg("protect.adding_node", t"adding {node} to group {plan.group}"))
            await check_unused(cluster, [node], profile.disks)  # It may have rebooted with its line in /etc/fstab.
            await take_over_units(cluster, node, profile)
        applied = await _apply(cluster, plan.manifest, timeout)
        await add_jobs(cluster, plan.group, source, plan.jobs, timeout, on_progress)
    await wait_until_running(cluster, applied, timeout)


async def take_over_units(cluster: Client, node: str, profile: ServiceProfile) -> None:
    """Stop and disable the units on a node, the clients before their servers, and then give up their disks."""
    requests = [Takeover(part.unit, part.sockets, profile.directories, part.boot_units) for part in profile.parts]
    for request in reversed(requests or [Takeover(profile.unit, profile.sockets, profile.directories)]):
        await call_step(cluster, node, service_steps.take_over(request))
    for disk in profile.disks:
        await call_step(cluster, node, service_steps.take_disk(disk))


async def roll_back(
    cluster: Client, profile: ServiceProfile, group: str, timeout: float, on_warning: ProgressCallback,
    holder: str = "",
) -> str:  # fmt: skip
    """Undo a failed or interrupted attempt to protect a service, and return the node on which the service now runs.

    ``holder`` is the node to which the installation of a module has already given the service, if it has.
    """

    async def make_plan() -> UnprotectPlan:
        await wait_for_abandoned_steps(cluster, (*profile.units, *(disk.device for disk in profile.disks)), timeout)
        if await find_group(cluster, group) is not None or Undo.load(await find_interrupted(cluster, group)):
            return await plan_unprotect(cluster, group)
        # If the group has moved, the first node no longer has the current data.
        return UnprotectPlan(replace(initial, holder=holder, nodes=(holder,)) if holder else initial)

    initial, enable = _initial_state(profile, group), profile.is_enabled
    handback = await carry_out(
        cluster, make_plan, timeout, ignore_progress, on_warning, enable=enable, is_rollback=True
    )
    return handback.holder


def _initial_state(profile: ServiceProfile, group: str) -> Handback:
    """Return the handback that restores a service whose group was never created."""
    source = profile.prerequisites.source
    boot_units = {part.unit: part.boot_units for part in profile.parts}
    return Handback(
        group, source, (source,), profile.units, enable=profile.is_enabled, boot_units=boot_units, disks=profile.disks
    )


async def wait_for_redundancy(cluster: Client, group: str) -> tuple[str, Reason]:
    """Wait briefly until the group would survive the loss of its node. Return why it would not, or an empty text."""
    async for _ in Attempts(REDUNDANCY_TIMEOUT_SECONDS, POLL_SECONDS):
        # The status is read last, so that it reflects every comparison that the group shows.
        unreported = await _describe_unreported_link(cluster, (await cluster.get("Group", group)).group)
        status = await cluster.status(group)
        view = status.groups[0]
        if view.redundant and not unreported:
            return "", NO_REASON
        reason = redundancy_reason(view)
        resyncing = [replica for each in view.resources for replica in each.copies if replica.state == "Joining"]
        if status.cluster.policy == "safe" and not resyncing and reason.kind == ReasonKind.NEEDED_FOR_MAJORITY:
            break
        if view.only_differences and not await has_job_differences(cluster, group):
            break
    if resyncing and not view.redundant:
        return describe_replica_progress(resyncing[0]), NO_REASON
    return unreported if view.redundant else get_prose(view, "alone") or get_prose(view, "reason") or view.phase, reason


async def _describe_unreported_link(cluster: Client, group: pb.Group) -> str:
    """Describe a linked unit that the group lacks and the comparison of its nodes has yet to report, or return ""."""
    reported = (item.key.removeprefix("service:") for item in group.status.comparison.differences)
    missing = set(get_linked_units(group)).difference(group.spec.local_units, reported)
    if missing:
        missing -= await _find_companion_units(cluster, group.metadata.name, missing)
    if not missing:
        return ""
    return msg("protect.unreported_link", "it is linked to {unit}, which is not in the group", unit=min(missing))


async def _find_companion_units(cluster: Client, group: str, units: set[str]) -> set[str]:
    """Return those of the units that move together with a group. The comparison never reports them."""
    groups = {obj.group.metadata.name: obj.group for obj in (await cluster.list("Group")).objects}
    companions = {name for name in groups if find_anchor(groups, name) == find_anchor(groups, group)}
    resources = (obj.systemd_unit for obj in (await cluster.list("SystemdUnit")).objects)
    owners = {resource.spec.unit: resource.metadata.group for resource in resources}
    databases = {obj.postgresql.metadata.group for obj in (await cluster.list("PostgreSQL")).objects}
    if group in databases or (databases and databases <= companions):  # hasys runs these without their units.
        owners = {unit: group for unit in units if unit.startswith("postgresql")} | owners
    return {unit for unit in units if owners.get(unit) in companions}


async def take_over_on(cluster: Client, node: str, group: str) -> None:
    """Stop and disable the services of an existing group on a new node, as ``hasys protect`` did on the others."""
    if group == await manager_protection.find_manager_group(cluster):
        await manager_protection.update_nodes(cluster, group, node)
    objects = (await cluster.list("", group)).objects
    await check_standbys(cluster, [node], disks := list_disks(objects), list_links(objects))
    for links in filter(None, (metadata(obj).labels.get(DATA_LINKS_LABEL) for obj in objects)):
        await check_links(cluster, [node], json.loads(links))
    members = {entry.name for entry in (await cluster.get("Group", group)).group.spec.nodes} - {node}
    peer = next((name for name in await reachable_servers(cluster) if name in members), "")
    paths = [obj.replicated_directory.spec.path for obj in (await cluster.list("ReplicatedDirectory", group)).objects]
    for obj in (await cluster.list("SystemdUnit", group)).objects:
        unit = obj.systemd_unit.spec.unit
        sockets = await call_step(cluster, peer, service_steps.sockets(unit)) if peer else []
        request = Takeover(unit, tuple(sockets), tuple(paths), read_boot_units([obj]).get(unit, ()))
        await call_step(cluster, node, service_steps.take_over(request))
    for disk in disks:
        await call_step(cluster, node, service_steps.take_disk(disk))


async def _apply(cluster: Client, manifest: str, timeout: float) -> list[Ref]:
    manifests = load_manifest(manifest)
    async for _ in apply_manifests(cluster, manifests, timeout):
        pass
    return [ref_of(obj) for obj in manifests.objects]


async def _wait_until_listening(
    profile: ServiceProfile,
    listener: Listener,
    address: str,
    is_listening: Callable[[Listener, str], bool],
    timeout: float,
) -> None:
    async for _ in Attempts(min(timeout, LISTEN_TIMEOUT_SECONDS), POLL_SECONDS):
        if await asyncio.to_thread(is_listening, listener, address):
            return
    raise Refused(
        msg(
            "protect.not_listening",
            "{unit} started, but does not listen on {port} at {address}; configure it to listen on all addresses",
            unit=profile.unit,
            port=listener,
            address=address,
        )
    )
