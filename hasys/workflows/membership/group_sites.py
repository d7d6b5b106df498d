"""Give an existing group its first node at a remote site, and a virtual IP in the network of that site."""

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from ipaddress import ip_interface
from typing import TYPE_CHECKING

from hasys.api.schema.kinds import Resource, resource_kind, wrap
from hasys.api.schema.monitor_validation import covers_node
from hasys.api.schema.virtual_ip_interfaces import applies_to_node
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import Refused
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.installation.upgrade import OBJECTS_KEY, SITE_ADDRESS_KEY, format_object_list
from hasys.workflows.manager_protection import find_manager_group
from hasys.workflows.membership.group_nodes import (
    GroupObjects,
    Interfaces,
    add_node,
    derive_virtual_ip,
    list_virtual_ips,
    load_group,
    node_names,
    query_interfaces,
    update_group,
)
from hasys.workflows.per_site_virtual_ips import OPTION, VirtualAddress, parse_site_address
from hasys.workflows.progress import ProgressCallback

if TYPE_CHECKING:
    from hasys.api.client import Client


@dataclass(frozen=True, slots=True)
class SiteNode:
    """The first node of a group at a site."""

    name: str
    site: str
    interfaces: Interfaces
    address: VirtualAddress | None = None
    """The group's new virtual IP at that site."""

    def is_in_network_of(self, address: str) -> bool:
        network = ip_interface(address).network
        return any(ip_interface(own).ip in network for addresses in self.interfaces.values() for own in addresses)


async def plan_site(
    client: Client, group: str, name: str, site: str, site_addresses: Sequence[str], on_warning: ProgressCallback
) -> SiteNode:
    """Check that the group can gain the node, without changing anything. Raises ``HasysError``."""
    if group == await find_manager_group(client):
        raise Refused(_explain_manual_setup(group, name))
    site = site or "first"
    address = dict(parse_site_address(option, [site]) for option in site_addresses).get(site)
    node = SiteNode(name, site, await query_interfaces(client, name), address)
    await extend_to_site(client, group, node, dry_run=True)
    _, lacking = _split_addresses(await load_group(client, group), node)
    check_monitors((obj.monitor for obj in (await client.list("Monitor", group)).objects), name, lacking)
    if unmatched := lacking[1:] if address else lacking:
        on_warning(
            msg(
                "group_sites.unmatched_addresses",
                "warning: {node} gets no counterpart of {address}; at its site, those clients must use the group's "
                "other virtual IP",
                node=name,
                address=", ".join(unmatched),
            )
        )
    return node


async def extend_to_site(client: Client, group: str, node: SiteNode, *, dry_run: bool = False) -> None:
    """Add the node and its virtual IP in one atomic request. Raises ``HasysError``."""

    async def edit(objects: GroupObjects) -> GroupObjects:
        return objects if node.name in node_names(objects.group) else with_site(objects, node)

    await update_group(client, group, edit, dry_run=dry_run)


def with_site(objects: GroupObjects, node: SiteNode) -> GroupObjects:
    """Edit the objects, and return them together with the site's virtual IP. Raises :class:`Refused`."""
    group, (shared, lacking) = objects.group, _split_addresses(objects, node)
    addresses = {vip.spec.address: vip for vip in list_virtual_ips(objects)}
    usable, left = [addresses[item] for item in shared], [addresses[item] for item in lacking]
    _check_portable(GroupObjects(group, [r for r in objects.resources if r not in left]), node.name, lacking)
    _check_address(objects.name, node, lacking, is_needed=not usable)
    for vip in left:
        vip.spec.nodes[:] = list(vip.spec.nodes) or node_names(group)
    add_node(GroupObjects(group, usable), node.name, _preferred_node(group), node.interfaces, priority=0)
    group.spec.nodes[-1].ClearField("takeover")  # By default, only an operator moves a group to a remote site.
    if node.address is None:
        return objects
    return GroupObjects(group, [*objects.resources, _add_address(objects, left[0], node)])


def _preferred_node(group: pb.Group) -> str:
    return max(group.spec.nodes, key=lambda entry: entry.priority).name


def _split_addresses(objects: GroupObjects, node: SiteNode) -> tuple[list[str], list[str]]:
    """Return the addresses of the preferred node that ``node`` can have too, and the others."""
    vips = [vip for vip in list_virtual_ips(objects) if applies_to_node(vip.spec, _preferred_node(objects.group))]
    # After a merge, the group also has the addresses of its former parts. Its own comes first.
    vips.sort(key=lambda vip: vip.metadata.name != f"{objects.name}-ip")
    shared = [vip.spec.address for vip in vips if vip.spec.bgp or node.is_in_network_of(vip.spec.address)]
    return shared, [vip.spec.address for vip in vips if vip.spec.address not in shared]


def check_monitors(monitors: Iterable[pb.Monitor], node: str, lacking: Sequence[str]) -> None:
    """Refuse a monitor that would restart or stop the group at the site, because it checks a ``lacking`` address."""
    for monitor in monitors:
        spec = monitor.spec
        if not covers_node(spec, node):
            continue
        if spec.action != spec.Alert and not spec.at_virtual_ip and any(_uses(monitor, item) for item in lacking):
            raise Refused(
                msg(
                    "group_sites.fixed_monitor",
                    "monitor {name} checks an address that {node} does not have; make it use atVirtualIP: true",
                    name=monitor.metadata.name,
                    node=node,
                )
            )


def _add_address(objects: GroupObjects, original: Resource, node: SiteNode) -> Resource:
    """Return the virtual IP that takes the place of ``original`` at the site, and make the other objects use it."""
    name = f"{original.metadata.name}-{node.site}"
    if any(resource.metadata.name == name for resource in objects.resources):
        raise Refused(_explain_manual_setup(objects.name, node.name))
    added = derive_virtual_ip(objects, original, name, str(node.address), node.name)
    if (module := objects.group.spec.module).name:  # An upgrade of the module then renders the same address.
        others = [item for item in module.answers.get(SITE_ADDRESS_KEY, "").split() if item.split("=")[0] != node.site]
        module.answers[SITE_ADDRESS_KEY] = " ".join((*others, f"{node.site}={node.address}"))
        if OBJECTS_KEY in module.answers:
            module.answers[OBJECTS_KEY] += f" {format_object_list([wrap(added)])}"
    return added


def _check_portable(objects: GroupObjects, node: str, left: Sequence[str]) -> None:
    """Refuse a group that would not start at the site, where it lacks its disks and the addresses ``left``."""
    if objects.group.spec.mode == pb.GroupSpec.Farm:
        raise Refused(_explain_manual_setup(objects.name, node))
    for resource in objects.resources:
        if resource_kind(resource).is_bound_to_site or any(_uses(resource, address) for address in left):
            reason = msg(
                "group_sites.bound_to_site",
                t"{resource.metadata.name} uses a disk or an address that {node} does not have",
            )
            raise Refused(concat(reason, "; ", _explain_manual_setup(objects.name, node)))


def _uses(member: Resource | pb.Monitor, address: str) -> bool:
    """Return whether an object has the address in its settings, as a cloud's or a routing command does."""
    pattern = rf"(?<![\w.]){re.escape(address.partition('/')[0])}(?!\w)"
    return bool(re.search(pattern, str(member.spec)))


def _check_address(group: str, node: SiteNode, left: Sequence[str], *, is_needed: bool) -> None:
    if node.address is not None and not left:
        raise unneeded_address_error()
    if (left and is_needed) if node.address is None else not node.is_in_network_of(str(node.address)):
        raise Refused(
            msg(
                "group_sites.address_required",
                "{node} is outside the network of {address}; choose an unused address in its own network, and run "
                "'hasys node include {node} {group} --site-address {site}=ADDRESS/PREFIX'",
                node=node.name,
                address=node.address or left[0],
                group=group,
                site=node.site,
            )
        )


def unneeded_address_error() -> Refused:
    return Refused(
        msg(
            "group_sites.address_unneeded",
            "{option} applies to one group at a time, and only to its first node at a site with another network",
            option=OPTION,
        )
    )


def check_has_addresses(objects: GroupObjects, site: str, site_addresses: Sequence[str]) -> None:
    """Refuse new addresses for a group that is already at the site. A repeated command names the existing one."""
    present = {ip_interface(vip.spec.address) for vip in list_virtual_ips(objects)}
    if any(parse_site_address(option, [site or "first"])[1] not in present for option in site_addresses):
        raise unneeded_address_error()


def _explain_manual_setup(group: str, node: str) -> str:
    return msg(
        "member_workflow.first_node_at_site",
        t"group {group} has no node at the site of {node} yet; see 'hasys help disaster-recovery'",
    )
