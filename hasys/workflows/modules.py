"""Install a module as a new group, or upgrade the group of an installed module."""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from hasys.api.schema.kinds import ref_of
from hasys.api.schema.manifest import Manifests, load
from hasys.model.coded_messages import msg
from hasys.model.errors import NotFound, Refused
from hasys.modules import templates
from hasys.modules.definition import Module, is_condition_met
from hasys.modules.site_addresses import add_site_addresses
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.apply import apply_manifests
from hasys.workflows.manifest_warnings import find_warnings
from hasys.workflows.new_group_node_selection import check_server_requirements, eligible_nodes
from hasys.workflows.per_site_virtual_ips import GroupAddresses, parse_virtual_address, resolve_addresses
from hasys.workflows.progress import ProgressCallback, ignore_progress
from hasys.workflows.volumes import module_volume_setup
from hasys.workflows.wait import wait_until_running

if TYPE_CHECKING:
    from hasys.api.client import Client


READY_TIMEOUT_SECONDS = 60
"""The timeout for each readiness command on a server. Such a command may have to start a daemon."""
SITE_ADDRESS_KEY = "site-address"
"""The key under which a group's addresses at other sites are saved with its parameter values."""
PREPARE_TIMEOUT_SECONDS = 600
"""The timeout for each preparation command before the first apply. A database must flush its data before it stops."""
_ADDRESS_FREE_COMMAND = (
    "bash", "-c",
    'ip neigh flush to "$0"; echo >"/dev/udp/$0/9"; sleep 1;'
    ' ! { ip -o address show to "$0"; ip neigh show to "$0"; } | grep -E "inet|lladdr"',
)  # fmt: skip
"""Fails if a host has the address that is appended as an argument.

Sending a packet makes that host reveal its MAC address.
"""


@dataclass(frozen=True, slots=True)
class InstallPlan:
    """An installation or upgrade for which all servers are ready."""

    definition: Module
    nodes: Sequence[str]
    values: Mapping[str, str]
    """The parameter values that are saved with the group."""
    manifest: str
    addresses: GroupAddresses | None
    volume: module_volume_setup.PendingVolume | None
    steps: Sequence[str]
    """The commands that prepare each server. An upgrade has none."""
    is_upgrade: bool


async def select_nodes_and_saved_values(
    cluster: Client, group: str, requested: Sequence[str], local_node: str, *, is_upgrade: bool
) -> tuple[list[str], dict[str, str]]:
    """Return the nodes of the group and its saved parameter values. Raises :class:`Refused`.

    By default a new group gets all servers, starting with ``local_node``, which holds the authoritative data.
    """
    servers = list(await eligible_nodes(cluster))
    unknown = [name for name in (*requested, *filter(None, [local_node])) if name not in servers]
    if unknown:
        raise Refused(
            msg(
                "module_install.ineligible_node",
                "{node} cannot run groups; choose from {names}",
                node=unknown[0],
                names=", ".join(servers),
            )
        )
    groups = {obj.group.metadata.name: obj.group for obj in (await cluster.list("Group")).objects}
    if group in groups and not is_upgrade:
        raise Refused(
            msg(
                "module_install.group_exists",
                "group {group} already exists; run 'hasys module upgrade {group}', or choose another --group",
                group=group,
            )
        )
    if is_upgrade:
        spec = groups[group].spec
        return [node.name for node in sorted(spec.nodes, key=lambda n: -n.priority)], dict(spec.module.answers)
    return list(requested) or [local_node, *(name for name in servers if name != local_node)], {}


async def installed_module(cluster: Client, group: str) -> pb.Module:
    """Return the record of the module from which a group was created. Raises :class:`NotFound`."""
    for obj in (await cluster.list("Group")).objects:
        if obj.group.metadata.name == group:
            return obj.group.spec.module
    raise NotFound(msg("module_install.group_not_found", "group {group!r} does not exist", group=group))


async def plan_install(
    cluster: Client,
    definition: Module,
    group: str,
    nodes: Sequence[str],
    values: Mapping[str, str],
    *,
    site_addresses: Sequence[str] = (),
    is_upgrade: bool = False,
    manifest_only: bool = False,
    on_progress: ProgressCallback = ignore_progress,
) -> InstallPlan:
    """Check the servers and render the manifest, without changing anything. Raises :class:`Refused`.

    ``values`` holds a value for every parameter whose condition is met, and the first of ``nodes`` has the service's
    data. With ``manifest_only``, a plan that needs more than its manifest and its steps is refused.
    """
    values = dict(values)
    addresses = await _resolve_addresses(cluster, definition, values, nodes, site_addresses)
    variables = {**values, "group": group}
    requirements = {
        _render_command(need.test, variables): need.message
        for need in definition.requirements
        if is_condition_met(need.when, values)
    }
    steps = [_render_command(step.run, variables) for step in definition.prepare if is_condition_met(step.when, values)]
    if not is_upgrade:
        requirements |= _address_conflict_checks(definition, values, addresses)
    await check_server_requirements(cluster, nodes, requirements, READY_TIMEOUT_SECONDS)
    volume = None
    if templates.needs_new_volume(values):
        if is_upgrade or manifest_only:
            raise Refused(
                msg(
                    "module_install.volume_missing",
                    "{device} is not a DRBD volume yet; run 'hasys module install' without --out to create it",
                    device=values["device"],
                )
            )
        volume = await module_volume_setup.plan_volume(cluster, group, values, nodes, on_progress)
        values["device"] = volume.plan.device
    text = templates.render_manifest(definition, values, group, nodes)
    if addresses is not None and addresses.remote_nodes:
        remote_sites = {
            site: (str(address), addresses.nodes_at(site)) for site, address in addresses.site_addresses.items()
        }
        text = add_site_addresses(
            text, str(addresses.address), [node for node in nodes if node not in addresses.remote_nodes], remote_sites
        )
    return InstallPlan(definition, nodes, values, text, addresses, volume, () if is_upgrade else steps, is_upgrade)


async def execute_install(
    cluster: Client,
    plan: InstallPlan,
    timeout: float,
    *,
    dry_run_first: bool = True,
    on_progress: ProgressCallback = ignore_progress,
    on_applied: ProgressCallback = ignore_progress,
    on_warning: ProgressCallback = ignore_progress,
) -> None:
    """Create the volume, prepare the servers, apply the manifest, and wait until its objects run.

    Preparing a server may stop the service, so a rejection of the manifest must be known before. Turn ``dry_run_first``
    off only after a dry run of your own. ``on_applied`` receives a line for each object.
    """
    manifests = load_manifest(plan.definition, plan.manifest)
    if dry_run_first:
        async for _ in apply_manifests(cluster, manifests, timeout, dry_run=True, prune=plan.is_upgrade):
            pass
    if plan.volume is not None:
        await module_volume_setup.create_volume(cluster, plan.volume, on_progress)
    await check_server_requirements(
        cluster,
        plan.nodes,
        {step: msg("module_install.step_failed", "command failed: {command}", command=step) for step in plan.steps},
        PREPARE_TIMEOUT_SECONDS,
    )
    if plan.volume is not None:
        await module_volume_setup.copy_data(cluster, plan.volume, on_progress)
    async for ref, action in apply_manifests(cluster, manifests, timeout, prune=plan.is_upgrade):
        on_applied(msg("module_install.object_applied", "{ref} {state}", ref=ref, state=action))
    for line in find_warnings(manifests.objects):
        on_warning(line)
    for line in await wait_until_running(cluster, map(ref_of, manifests.objects), timeout):
        on_warning(line)


async def _resolve_addresses(
    cluster: Client, definition: Module, values: dict[str, str], nodes: Sequence[str], site_addresses: Sequence[str]
) -> GroupAddresses | None:
    """Return the group's client addresses, or None if it has none.

    Also stores ``site_addresses`` in ``values``, so that they are saved with the group.
    """
    address = next(
        filter(
            None, (values.get(parameter.name) for parameter in definition.parameters if parameter.type == "address")
        ),
        None,
    )
    if address is None:
        return None
    if site_addresses:
        values[SITE_ADDRESS_KEY] = " ".join(site_addresses)
    return await resolve_addresses(cluster, nodes, parse_virtual_address(address), site_addresses)


def _address_conflict_checks(
    definition: Module, values: Mapping[str, str], addresses: GroupAddresses | None
) -> dict[str, str]:
    """Return commands that check that no host uses the group's addresses, each with its error message.

    Such a host would lose its connections, and clients would reach either it or the group.
    """
    hosts = [values.get(item.name, "").partition("/")[0] for item in definition.parameters if item.type == "address"]
    hosts += [str(item.ip) for item in addresses.site_addresses.values()] if addresses is not None else []
    return {
        shlex.join([*_ADDRESS_FREE_COMMAND, host]): msg(
            "module_install.address_in_use",
            "{address} is already in use; choose a free address, or remove it from the machine that has it",
            address=host,
        )
        for host in hosts
        if host
    }


def load_manifest(definition: Module, text: str) -> Manifests:
    """Parse the rendered manifest of a module."""
    return load(
        [(msg("module_install.rendered_source", "{module} (with these parameters)", module=definition.name), text)]
    )


def _render_command(argv: Sequence[str], values: Mapping[str, str]) -> str:
    return shlex.join(templates.substitute_placeholders(argument, values) for argument in argv)
