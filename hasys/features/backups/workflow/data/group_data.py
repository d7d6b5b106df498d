"""Find a group with its data, and the nodes that can reach its backups."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from hasys.api.schema import group_backups
from hasys.api.schema.kinds import MEMBER_KINDS, Resource, unwrap_resource
from hasys.model.coded_messages import msg
from hasys.model.errors import NotFound, Refused
from hasys.model.placement_records import NodeState
from hasys.v1 import objects_pb2 as pb

if TYPE_CHECKING:
    from hasys.api.client import Client


@dataclass(frozen=True, slots=True)
class GroupData:
    """A group, as the store had it at one moment."""

    group: pb.Group
    resources: Sequence[Resource]
    nodes: Mapping[str, pb.Node]
    objects: Sequence[pb.Object]
    """The objects of all groups."""

    @property
    def name(self) -> str:
        return self.group.metadata.name

    @property
    def spec(self) -> pb.GroupBackup:
        return self.group.spec.backup

    @property
    def directories(self) -> dict[str, list[str]]:
        """The exclusions of each replicated directory."""
        specs = (item.spec for item in self.resources if isinstance(item, pb.ReplicatedDirectory))
        return {spec.path: list(spec.exclude) for spec in specs}

    @property
    def databases(self) -> dict[str, pb.PostgreSQL]:
        """The databases, by the name that the ``hasys postgresql`` commands take."""
        found = [item for item in self.resources if isinstance(item, pb.PostgreSQL)]
        return {f"{self.name}/{item.metadata.name}" if found[1:] else self.name: item for item in found}

    @property
    def backup_nodes(self) -> list[str]:
        """The nodes that can take a backup, best first."""
        if len(self.nodes) == 1:  # Without a majority, the agent lists only its own node.
            return list(self.nodes)
        return group_backups.backup_nodes(self.group, self.resources, self.nodes)

    def list_reachable_nodes(self) -> list[str]:
        """Return the group's nodes that can be called, beginning with the Active. Raises ``Refused`` if none can."""
        states = (NodeState.READY, NodeState.DRAINED)
        names = [node.name for node in self.group.spec.nodes if node.name in self.nodes]
        if not (names := [name for name in names if self.nodes[name].status.state in states or len(self.nodes) == 1]):
            raise Refused(
                msg("data_backup.no_node", "no node of {group} is Ready; see 'hasys status {group}'", group=self.name)
            )
        return sorted(names, key=lambda name: name != self.group.status.assignment.node)

    @property
    def has_backups(self) -> bool:
        return bool(self.spec.repository) or any(item.spec.HasField("backup") for item in self.databases.values())

    def list_uncovered(self) -> list[str]:
        """Return the paths and the resources with data that no backup contains."""
        directories = () if self.spec.repository else self.directories
        return [*directories, *group_backups.list_uncovered(self.group, self.resources)]


def not_set_up_message(group: str) -> str:
    return msg(
        "data_backup.not_set_up",
        t"{group} has no backups; turn them on with 'hasys data backup {group} --repository REPOSITORY'",
    )


async def list_group_data(cluster: Client) -> dict[str, GroupData]:
    objects = [obj for kind in ("Node", "Group", *MEMBER_KINDS) for obj in (await cluster.list(kind)).objects]
    nodes = {obj.node.metadata.name: obj.node for obj in objects if obj.HasField("node")}
    groups = {obj.group.metadata.name: obj.group for obj in objects if obj.HasField("group")}
    resources = list(filter(None, map(unwrap_resource, objects)))
    return {
        name: GroupData(group, [item for item in resources if item.metadata.group == name], nodes, objects)
        for name, group in groups.items()
    }


async def find_group_data(cluster: Client, name: str) -> GroupData:
    if (data := (await list_group_data(cluster)).get(name)) is None:
        raise NotFound(msg("data_backup.no_group", "group {group} not found; see 'hasys status'", group=name))
    return data
