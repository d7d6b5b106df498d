"""Find the groups whose packages matter to their data."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from hasys.api.schema.kinds import Resource, resource_kind, unwrap_resource
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.kind_registration import DataComment
from hasys.resources.registry import implementation_of
from hasys.v1 import objects_pb2 as pb


@dataclass(frozen=True, slots=True)
class Scope:
    """A group of this node that has both units and data."""

    group: pb.Group
    units: dict[str, str]
    """The unit of each SystemdUnit resource."""
    mount_points: tuple[str, ...]
    databases: tuple[DataComment, ...]
    addresses: tuple[str, ...] = ()
    """The virtual IPs and DNS names of the group."""
    data_resources: tuple[str, ...] = ()
    """The resources that have the record."""
    node: str = ""

    @property
    def name(self) -> str:
        return self.group.metadata.name

    @property
    def uid(self) -> str:
        return self.group.metadata.uid or self.name

    def list_started_units(self, records: RuntimeRecords) -> list[str]:
        """Return the units that the agent has started here and not stopped since."""
        return [unit for name, unit in self.units.items() if records.read(self.name, name)]


def find_scope(node: str, group: pb.Group, resources: Iterable[Resource]) -> Scope | None:
    units, mount_points, databases, addresses = {}, {}, {}, list[str]()
    for resource in resources:
        if isinstance(resource, pb.SystemdUnit):
            units[resource.metadata.name] = resource.spec.unit
        elif mount_point := resource_kind(resource).mount_point:
            mount_points[resource.metadata.name] = mount_point(resource)
        elif open_comment := implementation_of(resource).open_comment:
            databases[resource.metadata.name] = open_comment(resource)
        elif claims := resource_kind(resource).claims:
            addresses += (value for field, value in claims(resource).items() if field in ("address", "name"))
    is_member = any(member.name == node for member in group.spec.nodes)
    if is_member and units and (mount_points or databases):
        paths, owners = tuple(sorted(mount_points.values())), tuple(mount_points or databases)
        return Scope(group, units, paths, tuple(databases.values()), tuple(addresses), owners, node)
    return None


def list_scopes(node: str, objects: Sequence[pb.Object]) -> list[Scope]:
    resources: dict[str, list[Resource]] = {}
    for resource in filter(None, map(unwrap_resource, objects)):
        resources.setdefault(resource.metadata.group, []).append(resource)
    groups = (obj.group for obj in objects if obj.HasField("group"))
    return [scope for group in groups if (scope := find_scope(node, group, resources.get(group.metadata.name, ())))]


def has_failed_elsewhere(group: pb.Group, node: str) -> bool:
    """Return whether the group's software may be at fault. A node that has refused the start has run none of it."""
    return any(name != node and not failure.refused for name, failure in group.status.failures.items())
