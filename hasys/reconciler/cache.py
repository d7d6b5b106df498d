"""The groups and resources as last heard from the store. A hint, never authority."""

from __future__ import annotations

from collections.abc import Mapping

from hasys.api.schema import kinds
from hasys.api.schema.farms import runs_directly
from hasys.api.schema.kinds import Ref, Resource
from hasys.model.level import BASE_LEVEL, common_level
from hasys.reconciler.cluster import WatchBatch
from hasys.v1 import objects_pb2 as pb


class ObjectCache:
    """Objects are shared: read, never changed."""

    def __init__(self) -> None:
        self.synced = False
        """False: the picture is not complete; nothing may be concluded from what is missing."""
        self.stale = False
        """Read from disk because no store answers: only what an operator swore to may be touched."""
        self.spec_version = 0
        """Grows when a spec came, went or changed; not with statuses."""
        self.groups: dict[str, pb.Group] = {}
        self.nodes: dict[str, pb.Node] = {}
        self.fencings: dict[str, pb.Fencing] = {}
        """By the node that is switched off."""
        self.level = BASE_LEVEL
        """What every member understands (:mod:`hasys.model.level`)."""
        self.cluster_generation = 0
        """Of the cluster: grows when another site takes over."""
        self._resources: dict[str, dict[str, Resource]] = {}
        self._monitors: dict[str, dict[str, pb.Monitor]] = {}

    def resources(self, group: str) -> Mapping[str, Resource]:
        """The resources that a group runs on one node, by name."""
        resources, owner = self._resources.get(group, {}), self.groups.get(group)
        if owner is None or owner.spec.mode != pb.GroupSpec.Farm:
            return resources
        return {name: resource for name, resource in resources.items() if runs_directly(owner, resource)}

    def monitors(self, group: str) -> Mapping[str, pb.Monitor]:
        """The monitors of a group, by name; of a farm its seats have them."""
        owner = self.groups.get(group)
        return {} if owner is not None and owner.spec.mode == pb.GroupSpec.Farm else self._monitors.get(group, {})

    def clear(self) -> None:
        """Forget all: the store answers, and tells everything from the beginning."""
        self.synced = self.stale = False
        self.spec_version += 1
        self.groups.clear()
        self.nodes.clear()
        self.fencings.clear()
        self._resources.clear()
        self._monitors.clear()

    def apply(self, batch: WatchBatch) -> set[str]:
        """Apply a batch; returns the names of the groups it touches (all of them when the picture is complete)."""
        affected: set[str] = set()
        for obj, deleted in batch.changes:
            affected |= self._delete(kinds.ref_of(obj)) if deleted else self._put(obj)
        if batch.synced:
            self.synced = True
            affected |= self.groups.keys() | self._resources.keys() | self._monitors.keys()
        return affected

    def _put(self, obj: pb.Object) -> set[str]:
        ref = kinds.ref_of(obj)
        resource = kinds.resource_in(obj)
        if resource is not None:
            group_resources = self._resources.setdefault(ref.group, {})
            old = group_resources.get(ref.name)
            self._track_spec_change(old, resource)
            group_resources[ref.name] = resource
            return set() if old is not None and _has_same_spec(old, resource) else {ref.group}
        if obj.WhichOneof("kind") == "monitor":
            self._monitors.setdefault(ref.group, {})[ref.name] = obj.monitor
            return {ref.group}
        if obj.WhichOneof("kind") == "group":
            self._track_spec_change(self.groups.get(ref.name), obj.group)
            self.groups[ref.name] = obj.group
            return {ref.name}
        if obj.WhichOneof("kind") == "node":
            self._track_spec_change(self.nodes.get(ref.name), obj.node)
            self.nodes[ref.name] = obj.node
        if obj.WhichOneof("kind") == "fencing":
            self.fencings[ref.name] = obj.fencing
        if obj.WhichOneof("kind") == "cluster":
            self.level = common_level([obj.cluster.status.level])
            self.cluster_generation = obj.cluster.status.history
        return set()

    def _track_spec_change(self, old: pb.Group | pb.Node | Resource | None, new: pb.Group | pb.Node | Resource) -> None:
        if old is None or type(old) is not type(new) or old.metadata.generation != new.metadata.generation:
            self.spec_version += 1

    def _delete(self, ref: Ref) -> set[str]:
        self.spec_version += ref.kind not in ("Monitor", "Fencing")
        if ref.kind == "Fencing":
            self.fencings.pop(ref.name, None)
            return set()
        if ref.kind == "Node":
            self.nodes.pop(ref.name, None)
            return set()
        if ref.kind == "Group":
            self.groups.pop(ref.name, None)
            return {ref.name}
        by_group = self._monitors if ref.kind == "Monitor" else self._resources
        by_name = by_group.get(ref.group)
        if by_name is None:
            return set()
        by_name.pop(ref.name, None)
        if not by_name:
            del by_group[ref.group]
        return {ref.group}


def _has_same_spec(old: Resource, new: Resource) -> bool:
    """Only the status is another one: our own word comes back, two hundred times when as many addresses came up."""
    old_metadata, new_metadata = old.metadata, new.metadata
    is_same = (old_metadata.uid, old_metadata.generation) == (new_metadata.uid, new_metadata.generation)
    return is_same and type(old) is type(new) and old_metadata.HasField("deleting") == new_metadata.HasField("deleting")
