"""Prepare the nodes of the web manager's group. :mod:`hasys.features.protect` creates the group itself."""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from ipaddress import ip_address, ip_interface
from typing import TYPE_CHECKING

from hasys.api.schema.node_steps import service_steps
from hasys.api.schema.node_steps.base import StepCall
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import Refused
from hasys.model.manager_protection import MANAGER_UNIT, ManagerCheck, ManagerProtection
from hasys.workflows.node_calls import (
    call_step,
    reachable_servers,
)
from hasys.workflows.per_site_virtual_ips import VirtualAddress

if TYPE_CHECKING:
    from hasys.api.client import Client


async def find_manager_group(cluster: Client) -> str:
    """Return the name of the group that runs the web manager, or "" if there is none."""
    units = (obj.systemd_unit for obj in (await cluster.list("SystemdUnit")).objects)
    return next((unit.metadata.group for unit in units if unit.spec.unit == MANAGER_UNIT), "")


async def find_node_addresses(cluster: Client, nodes: Sequence[str], virtual_ip: VirtualAddress) -> dict[str, str]:
    """Return each node's address in the network of the virtual IP, or else its first address, which is public."""
    return {
        node.name: next((item for item in node.addresses if ip_address(item) in virtual_ip.network), node.addresses[0])
        for node in (await cluster.status()).nodes
        if node.name in nodes
    }


async def check_nodes(cluster: Client, nodes: Iterable[str], request: ManagerCheck) -> list[str]:
    """Return the warnings about the nodes. Raises :class:`Refused` with the obstacles if there are any."""
    obstacles: list[str] = []
    warnings: list[str] = []
    for node in nodes:
        findings = await call_step(cluster, node, service_steps.manager_check(request))
        obstacles += (concat("\n", node, ": ", line) for line in findings.obstacles)
        warnings += (concat(node, ": ", line) for line in findings.warnings)
    if obstacles:
        summary = msg("protect.obstacles", "nothing was changed; fix the following, then run this command again")
        raise Refused(concat(summary, *obstacles))
    return warnings


async def run_on_nodes(cluster: Client, nodes: Iterable[str], call: StepCall[None]) -> None:
    for node in nodes:
        await call_step(cluster, node, call)


async def update_nodes(cluster: Client, group: str, new_node: str = "") -> ManagerProtection | None:
    """Bring the units and the list of emergency addresses up to date on the group's nodes and on ``new_node``.

    Return the settings, or None if the group was not created by ``hasys manager protect``.
    """
    members = [entry.name for entry in (await cluster.get("Group", group)).group.spec.nodes]
    nodes = list(dict.fromkeys(filter(None, (*members, new_node))))
    servers = await reachable_servers(cluster)
    reachable = [node for node in nodes if node in servers or node == new_node]
    stored = {node: await call_step(cluster, node, service_steps.manager_load()) for node in reachable}
    source = next((node for node in reachable if stored[node] is not None and node != new_node), "")
    if (current := stored.get(source)) is None:
        return None
    addresses = [obj.virtual_ip.spec.address for obj in (await cluster.list("VirtualIP", group)).objects]
    virtual_ip = ip_interface(addresses[0] if addresses else current.address)
    protection = replace(
        current, address=str(virtual_ip.ip), nodes=await find_node_addresses(cluster, nodes, virtual_ip)
    )
    await check_nodes(cluster, (node for node in reachable if stored[node] is None), ManagerCheck(protection, source))
    await run_on_nodes(cluster, reachable, service_steps.manager_install(protection))
    await run_on_nodes(cluster, reachable, service_steps.manager_start())
    return protection
