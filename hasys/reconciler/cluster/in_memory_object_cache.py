"""The agent's cache of the objects in the store.

The cache can be out of date, so its contents never authorize an action. This module must not import the client of the
store: that needs OpenSSL, and the package hook reads the cached objects while dpkg replaces that library.
"""

from collections.abc import Mapping, Sequence

from hasys.api.schema import kinds
from hasys.api.schema.adoption_records import adoption_phase, is_passive_on, must_filter_addresses
from hasys.api.schema.farm_expansion import is_run_by_group_itself
from hasys.api.schema.kinds import Ref, Resource
from hasys.lease.policy_change import PolicyRecord
from hasys.model.cluster_level import BASE_LEVEL
from hasys.model.value_class import value_class
from hasys.store.policy_record_conversion import policy_record_of
from hasys.v1 import objects_pb2 as pb


@value_class
class WatchBatch:
    """An ordered set of changes that are applied together."""

    changes: Sequence[tuple[pb.Object, bool]] = ()
    """Pairs of an object and a deletion flag. A deleted object appears as it was before its deletion."""
    synced: bool = False
    """Whether this batch completes a full listing. It is set again after every relist."""
    events: Sequence[pb.Event] = ()
    """Newly recorded events. The initial listing also contains earlier events."""


class ObjectCache:
    """The objects as last received from the store. They are shared, so callers must not modify them."""

    def __init__(self, node: str = "") -> None:
        self._node = node
        self.synced = False
        """Whether the cache is complete. Until it is, the absence of an object means nothing."""
        self.stale = False
        """Whether the objects were read from disk because no store is reachable.

        The agent may then act only on groups that this node is allowed to hold without quorum.
        """
        self.spec_version = 0
        """A counter that increases when a spec is added, removed or changed. Status updates do not affect it."""
        self.groups: dict[str, pb.Group] = {}
        self.nodes: dict[str, pb.Node] = {}
        self.fencings: dict[str, pb.Fencing] = {}
        """The Fencing objects, keyed by the name of the node that they power off."""
        self.level = BASE_LEVEL
        """The cluster level that every member supports (see :mod:`hasys.model.cluster_level`)."""
        self.cluster_spec = pb.ClusterSpec()
        self.cluster_generation = 0
        """The cluster generation, which increases when another site takes over."""
        self.policy: PolicyRecord | None = None
        """The record of the cluster's policy, or None if the policy has never been changed."""
        self._resources: dict[str, dict[str, Resource]] = {}
        self._monitors: dict[str, dict[str, pb.Monitor]] = {}

    def resources(self, group: str) -> Mapping[str, Resource]:
        """Return the resources that a group runs on a single node, keyed by name.

        A group has none while another cluster manager runs them, so that no component of the agent touches them.
        """
        return {} if self._is_passive(group) else self.stored_resources(group)

    def _is_passive(self, group: str) -> bool:
        owner = self.groups.get(group)
        return owner is not None and is_passive_on(owner, self._node)

    def stored_resources(self, group: str) -> Mapping[str, Resource]:
        """Return the same as :meth:`resources`, but also while another cluster manager runs them."""
        resources, owner = self._resources.get(group, {}), self.groups.get(group)
        if owner is None or owner.spec.mode != pb.GroupSpec.Farm:
            return resources
        return {name: resource for name, resource in resources.items() if is_run_by_group_itself(owner, resource)}

    def monitors(self, group: str) -> Mapping[str, pb.Monitor]:
        """Return the monitors of a group, keyed by name. A farm has none, because its instances run them."""
        owner = self.groups.get(group)
        is_farm = owner is not None and owner.spec.mode == pb.GroupSpec.Farm
        return {} if is_farm or self._is_passive(group) else self._monitors.get(group, {})

    def clear(self) -> None:
        """Discard all objects before the store sends a complete listing."""
        self.synced = self.stale = False
        self.spec_version += 1
        self.groups.clear()
        self.nodes.clear()
        self.fencings.clear()
        self._resources.clear()
        self._monitors.clear()

    def apply(self, batch: WatchBatch) -> set[str]:
        """Apply a batch of changes and return the names of the affected groups.

        The batch that completes a listing affects all groups.
        """
        affected: set[str] = set()
        for obj, deleted in batch.changes:
            affected |= self._delete(kinds.ref_of(obj)) if deleted else self._put(obj)
        if batch.synced:
            self.synced = True
            affected |= self.groups.keys() | self._resources.keys() | self._monitors.keys()
        return affected

    def _put(self, obj: pb.Object) -> set[str]:
        """Add or update an object and return the names of the affected groups."""
        ref = kinds.ref_of(obj)
        resource = kinds.unwrap_resource(obj)
        if resource is not None:
            group_resources = self._resources.setdefault(ref.group, {})
            old = group_resources.get(ref.name)
            self._track_spec_change(old, resource)
            group_resources[ref.name] = resource
            find_hazard = kinds.resource_kind(resource).find_hazard  # It decides about a takeover.
            is_same = old is not None and _has_same_spec(old, resource) and find_hazard(old) is find_hazard(resource)
            return set() if is_same else {ref.group}
        if obj.WhichOneof("kind") == "monitor":
            self._monitors.setdefault(ref.group, {})[ref.name] = obj.monitor
            return {ref.group}
        if obj.WhichOneof("kind") == "group":
            self._track_spec_change(self.groups.get(ref.name), obj.group)
            if (old_group := self.groups.get(ref.name)) is not None and obj.group.status.HasField("adoption"):
                self.spec_version += self._adoption_effects(old_group) != self._adoption_effects(obj.group)
            self.groups[ref.name] = obj.group
            return {ref.name}
        if obj.WhichOneof("kind") == "node":
            self._track_spec_change(self.nodes.get(ref.name), obj.node)
            old_node, self.nodes[ref.name] = self.nodes.get(ref.name, obj.node), obj.node
            before, after = old_node.status, obj.node.status
            if (before.shutdown_boot_id, before.fence_confirmed) != (after.shutdown_boot_id, after.fence_confirmed):
                return set(self.groups)  # Their directory workers stop or resume replicating with that node.
        if obj.WhichOneof("kind") == "fencing":
            self.fencings[ref.name] = obj.fencing
        if obj.WhichOneof("kind") == "cluster":
            self.level = max(obj.cluster.status.level, BASE_LEVEL)
            self.cluster_spec = obj.cluster.spec
            self.cluster_generation = obj.cluster.status.history
            self.policy = policy_record_of(obj.cluster)
        return set()

    def _adoption_effects(self, group: pb.Group) -> tuple[bool, bool]:
        """Return the parts of a group's status that count as changes of its spec."""
        return is_passive_on(group, self._node), must_filter_addresses(group)

    def _track_spec_change(self, old: pb.Group | pb.Node | Resource | None, new: pb.Group | pb.Node | Resource) -> None:
        if old is None or type(old) is not type(new) or old.metadata.generation != new.metadata.generation:
            self.spec_version += 1

    def _delete(self, ref: Ref) -> set[str]:
        """Remove an object and return the names of the affected groups."""
        self.spec_version += ref.kind not in ("Monitor", "Fencing")
        if ref.kind == "Fencing":
            self.fencings.pop(ref.name, None)
            return set()
        if ref.kind == "Node":
            self.nodes.pop(ref.name, None)
            return set()
        if ref.kind == "Group":
            phase = adoption_phase(self.groups.pop(ref.name, None))
            if phase is not None and phase.is_handed_back:  # Their deletions may arrive in a later batch.
                self._resources.pop(ref.name, None)
                self._monitors.pop(ref.name, None)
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
    """Return whether two versions of a resource differ only in their status.

    The agent's own status reports come back through the watch, once per resource. Ignoring them avoids 200 reconcile
    passes after 200 addresses have come up.
    """
    old_metadata, new_metadata = old.metadata, new.metadata
    is_same = (old_metadata.uid, old_metadata.generation) == (new_metadata.uid, new_metadata.generation)
    return is_same and type(old) is type(new) and old_metadata.HasField("deleting") == new_metadata.HasField("deleting")
