"""Add a node to an existing group or remove one, together with every other reference to the node in the group.

Besides ``spec.nodes``, a group names nodes in the ``firstCopy`` of its replicated resources, in the ``nodes`` and
``interface`` of its virtual IPs, and in the ``nodes`` of monitors. All of them change in one atomic request.
"""

import ipaddress
import re
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from hasys.api.schema.kinds import Resource, ref_of, resource_kind, unwrap_resource, wrap
from hasys.api.schema.virtual_ip_interfaces import applies_to_node, interface_on
from hasys.config.member_conversion import member_from_proto
from hasys.conversion.placement_input import group_of
from hasys.model.coded_messages import msg
from hasys.model.errors import Conflict, Refused
from hasys.model.failure_reason_extraction import best_error_line
from hasys.placement.replicated_data import data_of
from hasys.placement.replicated_data.base import ReplicatedData
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.node_calls import run_on_node

if TYPE_CHECKING:
    from hasys.api.client import Client

MAX_ATTEMPTS = 20
"""The number of times that an edit is computed again because an object of the group changed in the meantime."""
_FIRST_COPY = "first_copy"
_LIST_ADDRESSES = ("ip", "-oneline", "address", "show", "scope", "global")
_LIST_TIMEOUT_SECONDS = 20

Interfaces = Mapping[str, Sequence[str]]
"""The addresses of a machine, with prefix length, by the name of their interface."""


@dataclass(frozen=True, slots=True)
class GroupObjects:
    """A group and its resources, including their status."""

    group: pb.Group
    resources: Sequence[Resource]
    monitors: Sequence[pb.Monitor] = ()
    """The monitors that are limited to certain nodes."""

    @property
    def name(self) -> str:
        return self.group.metadata.name

    @property
    def data(self) -> dict[str, ReplicatedData]:
        """The data of each replicated resource, by the resource's name."""
        group = group_of(self.group, {ref_of(obj): obj for obj in map(wrap, self.resources)})
        return {name: data for data in data_of(group) for name in data.resources}

    def to_objects(self) -> list[pb.Object]:
        """Return copies without their status, which can be applied."""
        objects = [wrap(self.group), *map(wrap, self.resources), *map(wrap, self.monitors)]
        for obj in objects:
            getattr(obj, str(obj.WhichOneof("kind"))).ClearField("status")
        return objects


def node_names(group: pb.Group) -> list[str]:
    return [node.name for node in group.spec.nodes]


async def list_groups(client: Client) -> list[pb.Group]:
    """Return all groups, including the instances of farms."""
    return [obj.group for obj in (await client.list("Group")).objects]


async def list_groups_of_node(client: Client, node: str) -> list[str]:
    """Return the names of the groups that list the node, except farm instances and groups that are being deleted."""
    return [
        group.metadata.name
        for group in await list_groups(client)
        if node in node_names(group) and not group.metadata.owner and not group.metadata.HasField("deleting")
    ]


async def load_group(client: Client, name: str) -> GroupObjects:
    """Return a group with its resources. Raises ``NotFound``."""
    group = (await client.get("Group", name)).group
    members = (await client.list(group=name)).objects
    resources = filter(None, map(unwrap_resource, members))
    monitors = [obj.monitor for obj in members if obj.monitor.spec.nodes and obj.monitor.metadata.group == name]
    return GroupObjects(
        group, [r for r in resources if r.metadata.group == name and not r.metadata.HasField("deleting")], monitors
    )


async def edit_group(
    client: Client, name: str, *, add: str = "", like: str = "", priority: int | None = None, remove: str = ""
) -> None:
    """Add the node ``add`` to a group with the settings of ``like``, and remove the node ``remove``.

    The request names the version of each object that it was computed from. The replica records are part of the group,
    so they cannot change between :func:`check_can_lose_node` and the removal. Raises ``HasysError``.
    """
    interfaces: Interfaces | None = None

    async def edit(objects: GroupObjects) -> GroupObjects:
        nonlocal interfaces
        if remove:
            check_can_lose_node(objects, remove)
        if add and add not in node_names(objects.group):
            if interfaces is None and list_virtual_ips(objects):
                interfaces = await query_interfaces(client, add)
            add_node(objects, add, like, interfaces or {}, priority)
        if remove:
            reassign_monitors(objects, remove, add)
            remove_node(objects, remove)
        return objects

    await update_group(client, name, edit)


async def update_group(
    client: Client, name: str, edit: Callable[[GroupObjects], Awaitable[GroupObjects]], *, dry_run: bool = False
) -> None:
    """Apply what ``edit`` changes in the stored objects, and start over if they have changed in the meantime."""
    for attempts_left in reversed(range(MAX_ATTEMPTS)):
        objects = await load_group(client, name)
        before = objects.to_objects()
        changed = [obj for obj in (await edit(objects)).to_objects() if obj not in before]
        try:
            if changed:
                await client.apply(changed, dry_run=dry_run)
        except Conflict:
            if not attempts_left:
                raise
        else:
            return


async def query_interfaces(client: Client, node: str) -> Interfaces:
    """Return the addresses of a node's machine. Raises ``HasysError``."""
    if member_from_proto(node, (await client.get("Node", node)).node.spec).has_store:
        return {facts.name: facts.addresses for facts in (await client.inventory(node)).interfaces}
    # Only a store serves the inventory, but every agent runs commands.
    try:
        result = await run_on_node(client, node, list(_LIST_ADDRESSES), _LIST_TIMEOUT_SECONDS)
        if result.exit_code:
            raise Refused(best_error_line(result.output))
    except Refused as error:
        raise Refused(
            msg(
                "group_nodes.interfaces_unknown",
                "cannot list the addresses of {node}: {message}; check that iproute2 is installed there",
                node=node,
                message=error,
            )
        ) from None
    return parse_interfaces(result.output)


def parse_interfaces(output: str) -> Interfaces:
    """Return the addresses in the output of ``ip -oneline address``."""
    interfaces: dict[str, list[str]] = {}
    for name, address in re.findall(r"^\d+: (\S+) +inet6? (\S+)", output, re.MULTILINE):
        interfaces.setdefault(name, []).append(address)
    return interfaces


def add_node(objects: GroupObjects, node: str, like: str, interfaces: Interfaces, priority: int | None = None) -> None:
    """Add ``node`` to the objects with the settings of the node ``like``, except that it never becomes ``firstCopy``.

    Raises :class:`Refused` if the node has no interface for a virtual IP.
    """
    for vip in list_virtual_ips(objects):
        spec = vip.spec
        if not applies_to_node(spec, like):
            continue
        interface = "lo" if spec.bgp else _choose_interface(vip, node, interface_on(spec, like), interfaces)
        if spec.interface.name not in ("", interface):
            spec.interface.per_node.update(dict.fromkeys(spec.nodes or node_names(objects.group), spec.interface.name))
            spec.interface.ClearField("name")
        if spec.interface.per_node:
            spec.interface.per_node[node] = interface
        if spec.nodes:
            spec.nodes.append(node)
    template = objects.group.spec.nodes[node_names(objects.group).index(like)]
    entry = objects.group.spec.nodes.add()
    entry.CopyFrom(template)
    entry.name, entry.priority = node, template.priority if priority is None else priority


def derive_virtual_ip(objects: GroupObjects, original: Resource, name: str, address: str, node: str) -> Resource:
    """Return a virtual IP that takes the place of ``original`` on ``node``, and make the objects refer to both."""
    for resource in objects.resources:
        for names in (resource.spec.after, resource_kind(resource).published_addresses(resource)):
            if original.metadata.name in names:
                names.append(name)
    spec = pb.VirtualIPSpec(address=address, nodes=[node], after=original.spec.after)
    return pb.VirtualIP(metadata=pb.Metadata(name=name, group=objects.name), spec=spec)


def remove_node(objects: GroupObjects, node: str) -> None:
    """Remove ``node`` from the objects. A ``firstCopy`` that names it changes to a node that has the current data.

    Raises :class:`Refused` if a virtual IP is limited to that node, because an empty list would mean all nodes.
    """
    for resource in objects.resources:
        if getattr(resource.spec, _FIRST_COPY, "") == node:
            holders = [holder for holder in _current_nodes(objects.data[resource.metadata.name]) if holder != node]
            setattr(resource.spec, _FIRST_COPY, holders[0] if holders else "")
    for vip in list_virtual_ips(objects):
        if list(vip.spec.nodes) == [node]:
            raise Refused(
                msg(
                    "group_nodes.address_only_on_node",
                    "only {node} has the address {name} of group {group}; delete that VirtualIP first",
                    node=node,
                    name=vip.metadata.name,
                    group=objects.name,
                )
            )
        vip.spec.nodes[:] = [name for name in vip.spec.nodes if name != node]
        if node in vip.spec.interface.per_node:
            del vip.spec.interface.per_node[node]
    if node in node_names(objects.group):
        del objects.group.spec.nodes[node_names(objects.group).index(node)]


def reassign_monitors(objects: GroupObjects, node: str, successor: str) -> None:
    """Replace ``node`` in the monitors that list it, or remove it if ``successor`` is empty.

    Raises :class:`Refused` if a monitor would have no node left, because an empty list would mean all nodes.
    """
    for monitor in objects.monitors:
        names = dict.fromkeys(filter(None, (successor if name == node else name for name in monitor.spec.nodes)))
        if not names:
            raise Refused(
                msg(
                    "group_nodes.monitor_only_on_node",
                    "monitor {name} checks only {node}; delete it first with "
                    "'hasys config delete monitor {name} --group {group}'",
                    node=node,
                    name=monitor.metadata.name,
                    group=objects.name,
                )
            )
        monitor.spec.nodes[:] = list(names)


def check_can_lose_node(objects: GroupObjects, node: str) -> None:
    """Raise :class:`Refused` if the group depends on ``node`` for its current data, or still has to move off it."""
    group = objects.group
    for holders in map(_current_nodes, objects.data.values()):
        if set(holders) - {node}:
            continue
        if holders:
            raise Refused(
                msg(
                    "group_nodes.only_current_replica",
                    "only {node} has the current data of group {group}; start {node} and the group until another "
                    "replica is in sync, or give up the latest writes with 'hasys failover {group} --force "
                    "--accept-loss --to NODE'",
                    node=node,
                    group=objects.name,
                )
            )
        raise Refused(
            msg(
                "group_nodes.replicas_unknown",
                "it is not known which node has the data of group {group}, so {node} may have the only replica; "
                "start the group first ('hasys status {group}' shows what it waits for), or delete it",
                node=node,
                group=objects.name,
            )
        )
    if group.status.assignment.node == node and len(group.spec.nodes) > 1 and group.spec.mode != pb.GroupSpec.Farm:
        raise Refused(
            msg(
                "group_nodes.still_assigned",
                "group {group} is still assigned to {node}; move it first with 'hasys switchover {group}' if {node} "
                "has failed, or with 'hasys maintenance on {node} --evacuate'",
                node=node,
                group=objects.name,
            )
        )


def _current_nodes(data: ReplicatedData) -> list[str]:
    return [node for node in data.current_nodes if data.group.find_candidate(node)]


def list_virtual_ips(objects: GroupObjects) -> list[pb.VirtualIP]:
    return [resource for resource in objects.resources if isinstance(resource, pb.VirtualIP)]


def _choose_interface(vip: pb.VirtualIP, node: str, usual: str, interfaces: Interfaces) -> str:
    """Return the node's only interface in the network of the virtual IP, or else the one with the ``usual`` name."""
    network = ipaddress.ip_interface(vip.spec.address).network
    matches = [
        name
        for name, addresses in interfaces.items()
        if any(ipaddress.ip_interface(a).ip in network for a in addresses)
    ]
    if len(matches) == 1:
        return matches[0]
    if usual in interfaces:
        return usual
    raise Refused(
        msg(
            "group_nodes.no_interface",
            "cannot choose an interface on {node} for {address} of group {group}; give exactly one of its interfaces "
            "an address in {network}, then run the command again",
            node=node,
            address=vip.spec.address,
            group=vip.metadata.group,
            network=network,
        )
    )
