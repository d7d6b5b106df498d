"""Validate manifests without a cluster.

The input is checked as the server would check it on an empty cluster that has every node that the input names. A group
that the input defines is taken to have no further resources. A group that it only refers to may exist in the cluster,
so nothing that depends on such a group is a fault.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from hasys.api.schema.errors import Fault
from hasys.api.schema.field_rules import fill_defaults
from hasys.api.schema.kinds import Ref, copy_object, ref_of
from hasys.api.schema.validation import check_objects
from hasys.model.coded_messages import msg
from hasys.v1 import objects_pb2 as pb


@dataclass(frozen=True, slots=True)
class OfflineReport:
    """The result of a validation without a cluster."""

    faults: list[Fault]
    unchecked: list[str]
    """One line for each check that needs a cluster."""


def check_offline(objects: Sequence[pb.Object]) -> OfflineReport:
    """Run every check of an apply request that needs no cluster. The objects are not changed."""
    objects = [copy_object(obj) for obj in objects]
    without_interface = []
    for obj in objects:
        fill_defaults(obj)
        if obj.HasField("virtual_ip") and not (obj.virtual_ip.spec.HasField("interface") or obj.virtual_ip.spec.bgp):
            obj.virtual_ip.spec.interface.name = "eth0"  # The server chooses one from the nodes' reports.
            without_interface.append(obj.virtual_ip.spec.address)
    refs = [ref_of(obj) for obj in objects]
    defined = {ref.name for ref in refs if ref.kind == "Group"}
    external = {ref.group for ref in refs if ref.group} - defined
    faults = []
    for fault in check_objects([obj for obj in objects if ref_of(obj).group not in external], _EmptyCluster()):
        if (group := fault.missing_group) and group not in defined:
            external.add(group)
        else:
            faults.append(fault)
    for group in sorted(external):
        faults += _check_members_of_external_group([obj for obj in objects if ref_of(obj).group == group], group)
    return OfflineReport(faults, _describe_unchecked(objects, sorted(external), without_interface))


def _check_members_of_external_group(members: Sequence[pb.Object], name: str) -> list[Fault]:
    group = pb.Object()
    group.group.metadata.name = name
    group.group.spec.nodes.add(name="any")
    fill_defaults(group)
    return [fault for fault in check_objects([group, *members], _EmptyCluster()) if fault.is_self_contained]


def _describe_unchecked(objects: Sequence[pb.Object], groups: Sequence[str], addresses: Sequence[str]) -> list[str]:
    nodes = {node.name for obj in objects for node in obj.group.spec.nodes}
    nodes |= {ref.name for ref in map(ref_of, objects) if ref.kind == "Fencing"}
    nodes |= {name for obj in objects for name in (*obj.fencing.spec.nodes, *obj.monitor.spec.nodes)}
    lines = []
    if nodes:
        lines.append(
            msg("offline.nodes", "that these nodes exist and can run groups: {names}", names=", ".join(sorted(nodes)))
        )
    if groups:
        lines.append(
            msg(
                "offline.groups",
                "references to these groups and their resources, which the input does not define: {names}",
                names=", ".join(groups),
            )
        )
    if addresses:
        lines.append(
            msg(
                "offline.interfaces",
                "that each node has exactly one interface in the network of {addresses}",
                addresses=", ".join(addresses),
            )
        )
    if any(obj.HasField("cluster") for obj in objects):
        lines.append(msg("offline.cluster", "the name of the cluster, and that its members accept the timing"))
    return [
        *lines,
        msg("offline.stored", "conflicts with stored objects and with the addresses of the nodes"),
        msg("offline.level", "that the version and the quorum mode of the cluster support these settings"),
    ]


class _EmptyCluster:
    """A :class:`hasys.api.schema.resource_claims.StateReader` that stores nothing, and in which any node exists."""

    def get(self, ref: Ref) -> pb.Object | None:
        return pb.Object(cluster=pb.Cluster()) if ref.kind == "Cluster" else None

    def group(self, name: str) -> pb.Group | None:
        return None

    def node(self, name: str) -> pb.Node | None:
        node = pb.Node()
        node.metadata.name = name
        return node

    def members_of(self, group: str) -> Mapping[Ref, pb.Object]:
        return {}

    def holders_of_address(self, address: str) -> tuple[Ref, ...]:
        return ()

    def list(self, kind: str = "", group: str = "", limit: int = 0) -> list[pb.Object]:
        return []
