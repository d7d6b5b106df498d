"""The VirtualIP kind: an address that follows its group."""

import ipaddress
from collections.abc import Iterator
from typing import TYPE_CHECKING

from hasys.api.schema.kinds.base import Column, Ref, ResourceKind
from hasys.model import virtual_mac
from hasys.model.addresses import strip_prefix_length
from hasys.model.coded_messages import msg
from hasys.v1 import objects_pb2 as pb

if TYPE_CHECKING:
    from hasys.api.schema.field_rules import Problem
    from hasys.api.schema.post_apply_state_checks import PendingState


def _check_against_state(ref: Ref, vip: pb.VirtualIP, state: PendingState) -> Iterator[Problem]:
    if (group := state.group(ref.group)) is not None:
        yield from check_nodes_against_group(vip.spec, group)
        yield from check_bgp(vip.spec, group) if vip.spec.bgp else _check_interfaces(vip.spec, group, state)
        yield from _check_address_unused(ref, strip_prefix_length(vip.spec.address), state)
        yield from _check_virtual_mac(ref, vip.spec, group, state)


def check_nodes_against_group(spec: pb.VirtualIPSpec, group: pb.Group) -> Iterator[Problem]:
    """Yield the problems of a ``nodes`` list that is inconsistent with the group."""
    candidates = [node.name for node in group.spec.nodes]
    candidate_list = ", ".join(candidates)
    for index, node in enumerate(spec.nodes):
        if node not in candidates:
            yield (
                f"spec.nodes[{index}]",
                msg(
                    "validation.node_not_candidate",
                    "group {group!r} cannot run on {node!r}, only on {names}",
                    group=group.metadata.name,
                    node=node,
                    names=candidate_list,
                ),
            )
    if spec.nodes and group.spec.mode == pb.GroupSpec.Farm:
        yield (
            "spec.nodes",
            msg("validation.farm_address_nodes", "every node of a farm has the address: remove this field"),
        )


def check_bgp(spec: pb.VirtualIPSpec, group: pb.Group) -> Iterator[Problem]:
    """Yield the problems of an address that is to be announced by BGP."""
    address = ipaddress.ip_interface(spec.address)
    if address.network.num_addresses > 1:
        host_route = f"{address.ip}/{address.max_prefixlen}"
        yield (
            "spec.address",
            msg("validation.bgp_prefix", "BGP announces a host route: use {address}", address=host_route),
        )
    if address.ip.is_link_local:
        yield (
            "spec.address",
            msg("validation.bgp_link_local", "a link-local address cannot be routed: use another address"),
        )
    if spec.HasField("interface") and spec.interface.name != "lo":
        yield "spec.interface", msg("validation.bgp_interface", "a BGP address is always on lo: remove this field")
    if spec.virtual_mac:
        yield (
            "spec.virtualMAC",
            msg("validation.bgp_virtual_mac", "a BGP address has no MAC address: remove this field"),
        )
    if group.spec.mode == pb.GroupSpec.Farm:
        yield "spec.bgp", msg("validation.bgp_farm", "a farm cannot announce its address by BGP: remove this field")


def _check_interfaces(spec: pb.VirtualIPSpec, group: pb.Group, state: PendingState) -> Iterator[Problem]:
    if not spec.interface.per_node:
        if not spec.interface.name:
            yield (
                "spec.interface",
                msg("validation.interface_missing", "is missing: specify the interface for the address"),
            )
        return
    for name in sorted(spec.interface.per_node):
        if state.stored.node(name) is None:
            yield (
                f"spec.interface.{name}",
                msg(
                    "validation.unknown_node",
                    "node {node!r} does not exist: use {names}",
                    node=name,
                    names=state.format_runnable_node_names(),
                ),
            )
    for name in spec.nodes or [node.name for node in group.spec.nodes]:
        if name not in spec.interface.per_node:
            yield (
                "spec.interface",
                msg(
                    "validation.node_interface_missing",
                    "has no interface for node {node!r}, where the group can run",
                    node=name,
                ),
            )


def _check_address_unused(ref: Ref, address: str, state: PendingState) -> Iterator[Problem]:
    for obj in state.stored.list("Node"):
        if any(_is_same_address(address, node_address) for node_address in obj.node.spec.addresses):
            yield (
                "spec.address",
                msg(
                    "validation.node_address",
                    "{address} is the address of node {node!r}: use a free address",
                    address=address,
                    node=obj.node.metadata.name,
                ),
            )
    for other in state.claim_address(ref, address):
        message = msg(
            "validation.address_in_use",
            t"{address} is already used by {other} of group {other.group!r}: use a free address",
        )
        yield "spec.address", message + state.prune_hint(other, ref)


def _check_virtual_mac(ref: Ref, spec: pb.VirtualIPSpec, group: pb.Group, state: PendingState) -> Iterator[Problem]:
    if not spec.virtual_mac:
        return
    if group.spec.mode == pb.GroupSpec.Farm:
        yield (
            "spec.virtualMAC",
            msg("validation.farm_virtual_mac", "does not apply to a farm: remove this field, and see spec.ingress"),
        )
    mac = _virtual_mac_of(spec)
    for other, obj in state.objects("VirtualIP"):
        if other.group != ref.group and _virtual_mac_of(obj.virtual_ip.spec) == mac:
            yield (
                "spec.virtualMAC",
                msg(
                    "validation.virtual_mac_in_use",
                    "{mac} is already used by {other} of group {group!r}, which can run on another node: use auto "
                    "or another MAC address",
                    mac=mac,
                    other=other,
                    group=other.group,
                ),
            )


def _virtual_mac_of(spec: pb.VirtualIPSpec) -> str:
    return virtual_mac.resolve(spec.virtual_mac, strip_prefix_length(spec.address))


def _is_same_address(address: str, other: str) -> bool:
    """Return whether ``other``, in any spelling, is the normalized ``address``."""
    try:
        return str(ipaddress.ip_address(other)) == address
    except ValueError:
        return False


def _format_interface(vip: pb.VirtualIP) -> str:
    if vip.spec.bgp:
        return "lo"
    per_node = vip.spec.interface.per_node
    return ",".join(f"{node}:{per_node[node]}" for node in sorted(per_node)) or vip.spec.interface.name


KIND = ResourceKind[pb.VirtualIP](
    name="VirtualIP",
    field="virtual_ip",
    plural="virtualips",
    aliases=("vip", "vips"),
    message=pb.VirtualIP,
    check_in_state=_check_against_state,
    claims=lambda vip: {"address": strip_prefix_length(vip.spec.address)},
    editable=("address", "interface", "announceInterval", "connectionHold", "disableTickleAcks", "wayIn"),
    outlives_lease=False,  # The kernel blocks the address in time.
    has_filtered_address=True,
    can_freeze=lambda vip: not vip.spec.bgp,  # The route must be withdrawn.
    columns=(Column("ADDRESS", lambda vip: vip.spec.address), Column("INTERFACE", _format_interface)),
)
