"""Validate farms and derive their per-node instances. See docs/development/architecture/farms.md."""

import ipaddress
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from typing import cast

from google.protobuf.message import Message

from hasys.api.schema.field_rules import Problem, fields_of
from hasys.api.schema.kinds import Ref, Resource, copy_object, ref_of, resource_kind, spec_of, unwrap, unwrap_resource
from hasys.model.coded_messages import msg
from hasys.model.farm_names import MAX_INSTANCES_PER_NODE, farm_of, instance_name, is_instance
from hasys.model.placement_records import Phase
from hasys.v1 import objects_pb2 as pb


def owning_farm(ref: Ref, meta: pb.Metadata) -> str:
    """Return the farm from which hasys generated the object, or "". Users must edit that farm instead."""
    group = ref.group or (ref.name if ref.kind == "Group" else "")
    return farm_of(group) if is_instance(group) else meta.owner


def check_group(group: pb.Group, old: pb.Group | None) -> Iterator[Problem]:
    """Yield the problems of fields that do not fit the group's mode, such as node weights outside a farm."""
    spec = group.spec
    weights = [node.weight for node in spec.nodes if node.HasField("weight")]
    if spec.mode != pb.GroupSpec.Farm:
        if spec.HasField("farm"):
            yield "spec.farm", msg("validation.farm_only", "is valid only in mode Farm")
        elif weights:
            yield "spec.nodes", msg("validation.weight_farm_only", "weight is valid only in mode Farm: remove it")
        return
    if len(weights) == len(spec.nodes) and not any(weights):
        yield (
            "spec.nodes",
            msg(
                "validation.all_weights_zero",
                "every weight is 0, so no node would receive clients: increase at least one",
            ),
        )
    if spec.failover.gates:
        yield (
            "spec.failover.gates",
            msg(
                "validation.farm_preconditions",
                "preconditions do not apply to a farm, which has no Standby: remove them",
            ),
        )
    if spec.farm.sticky and spec.farm.sticky_ports:
        yield (
            "spec.farm.stickyPorts",
            msg("validation.sticky_twice", "sticky: true already covers every port: remove one of the two"),
        )
    for index, port in enumerate(spec.farm.sticky_ports):
        if not 0 < port < 2**16:
            yield (
                f"spec.farm.stickyPorts[{index}]",
                msg("validation.sticky_port", "{value} is not a port: use 1 to 65535", value=port),
            )
    if old is not None and (field := _changed_hash_field(old.spec.farm, spec.farm)) and not _is_stopped(old):
        name = group.metadata.name
        yield (
            field,
            msg(
                "validation.sticky_while_serving",
                "cannot be changed while the farm serves clients: run 'hasys stop {group}' first",
                group=name,
            ),
        )


def check_instance_limit(farm: pb.Group, others: Iterable[pb.Group]) -> Iterator[Problem]:
    """Yield a problem for each node that already serves the maximum number of farms.

    The limit exists because each node reports all of its farms to the leader several times a second.
    """
    farm_counts = Counter(
        node.name for other in others if other.spec.mode == pb.GroupSpec.Farm for node in other.spec.nodes
    )
    for index, node in enumerate(farm.spec.nodes):
        if farm_counts[node.name] >= MAX_INSTANCES_PER_NODE:
            yield (
                f"spec.nodes[{index}].name",
                msg(
                    "validation.too_many_farms",
                    "node {node!r} already serves {count} farms: use another node",
                    node=node.name,
                    count=MAX_INSTANCES_PER_NODE,
                ),
            )


def check_resource_fits_mode(member: Resource, group: pb.Group) -> Iterator[Problem]:
    """Yield the problems of a resource that does not fit its group's mode."""
    obstacle, name = resource_kind(member).farm_obstacle, group.metadata.name
    if getattr(member.spec, "promotable", False):
        obstacle = msg("validation.farm_promotable", "a promotable resource has only one primary")
    if isinstance(member, pb.CommandStep) and member.spec.HasField("standby"):
        obstacle = msg("validation.farm_standby", "a farm has no Standby, so use undo instead of standby")
    if group.spec.mode != pb.GroupSpec.Farm:
        if isinstance(member, pb.VirtualIP) and member.spec.HasField("way_in"):
            yield (
                "spec.wayIn",
                msg("validation.not_a_farm", "group {group!r} is not a Farm: remove this field", group=name),
            )
    elif obstacle:
        yield (
            "kind",
            msg(
                "validation.kind_not_for_farm",
                "group {group!r} is a Farm: {reason}; use a group of mode Mirror",
                group=name,
                reason=obstacle,
            ),
        )
    elif isinstance(member, pb.VirtualIP):
        network = ipaddress.ip_interface(member.spec.address).network
        if network.num_addresses == 1 and member.spec.way_in != pb.Balancer:
            example = f"{network.network_address}/{24 if network.version == 4 else 64}"
            yield (
                "spec.address",
                msg(
                    "validation.farm_address_needs_network",
                    t"the nodes of a farm share the address within its network: specify the network's prefix "
                    t"length, as in {example}",
                ),
            )


def _is_stopped(group: pb.Group) -> bool:
    """Return whether no node serves the group until it is started again.

    An instance follows its farm and counts as stopped.
    """
    stopped_by_operator = group.status.assignment.stopped and group.status.phase == Phase.STOPPED.value
    return stopped_by_operator or bool(group.metadata.owner)


def forbidden_changed_field(old: pb.Object, new: pb.Object, *, may_change_sticky: bool) -> str:
    """Return the path of a field of a group or virtual IP that changed although it may not change now, or ""."""
    if old.virtual_ip.spec.address != new.virtual_ip.spec.address:
        return "spec.address"
    if old.group.spec.mode != new.group.spec.mode:
        return "spec.mode"
    if may_change_sticky and _is_stopped(old.group):
        return ""
    return _changed_hash_field(old.group.spec.farm, new.group.spec.farm)


def _changed_hash_field(old: pb.Farm, new: pb.Farm) -> str:
    """Return the path of a changed field that decides which bucket a client is in, or ""."""
    if old.sticky != new.sticky:
        return "spec.farm.sticky"
    return "spec.farm.stickyPorts" if set(old.sticky_ports) != set(new.sticky_ports) else ""


def is_run_by_group_itself(group: pb.Group | None, member: pb.Object | Resource) -> bool:
    """Return whether the group runs this resource or monitor on its assigned node, not through farm instances.

    A farm runs only the relay of its addresses. Its instances run everything else.
    """
    if group is None or group.spec.mode != pb.GroupSpec.Farm:
        return True
    candidate = unwrap_resource(member) if isinstance(member, pb.Object) else member
    return isinstance(candidate, pb.VirtualIP) and candidate.spec.way_in != pb.Balancer


def instance_objects(farm: pb.Group, members: Mapping[Ref, pb.Object], node: str) -> dict[Ref, pb.Object]:
    """Return the farm's instance on ``node``: first the group, then its resources and monitors."""
    name, farm_spec = instance_name(farm.metadata.name, node), farm.spec
    group = pb.Object()
    group.group.metadata.CopyFrom(pb.Metadata(name=name, owner=farm.metadata.name, labels=farm.metadata.labels))
    group.group.spec.CopyFrom(
        pb.GroupSpec(
            nodes=[pb.GroupNode(name=node)],
            failover=pb.Failover(stop_timeout=farm_spec.failover.stop_timeout),
            network=farm_spec.network,
            farm=farm_spec.farm,
            needs=farm_spec.needs,
        )
    )
    objects = {ref_of(group): group}
    for ref, obj in sorted(members.items()):
        if unwrap(obj).metadata.HasField("deleting"):
            continue
        new = copy_object(obj)
        copied_meta = unwrap(new).metadata
        meta = pb.Metadata(name=ref.name, group=name, owner=farm.metadata.name, labels=copied_meta.labels)
        copied_meta.CopyFrom(meta)
        cast(Message, unwrap(new)).ClearField("status")
        objects[Ref(ref.kind, name, ref.name)] = new
    return objects


def interrupts_clients(old: pb.Object, new: pb.Object | None) -> bool:
    """Return whether the change stops a running resource to which clients may be connected.

    ``new`` is None if the object is deleted.
    """
    before, after = unwrap_resource(old), unwrap_resource(new) if new is not None else None
    if before is None or after is None:
        return before is not None
    return any(
        field.rule.restarts and getattr(before.spec, field.name) != getattr(after.spec, field.name)
        for field in fields_of(spec_of(before).DESCRIPTOR)
    )


def has_same_config(old: pb.Object, new: pb.Object) -> bool:
    """Return whether two objects have the same spec and labels, which are the parts that the farm determines."""
    before, after = unwrap(old), unwrap(new)
    assert not isinstance(before, pb.Event)
    assert not isinstance(after, pb.Event)
    return before.spec == after.spec and before.metadata.labels == after.metadata.labels
