"""The interface to data replicas, which keep replicating while their group runs on another node."""

from hasys.api.schema.kinds import Resource, resource_kind
from hasys.model.errors import Refused
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.resources.kind_registration import ServiceKey
from hasys.resources.postgresql.interfaces import ReplicaStatus
from hasys.v1 import objects_pb2 as pb
lazy from hasys.reconciler.replicas.directory.manager import DirectoryReplicaManager
lazy from hasys.reconciler.replicas.postgresql.manager import PostgresReplicaManager

DATABASE_REPLICAS: ServiceKey[PostgresReplicaManager] = ServiceKey()
DIRECTORY_REPLICAS: ServiceKey[DirectoryReplicaManager] = ServiceKey()


def can_own_record(cache: ObjectCache, resource: Resource) -> bool:
    """Return whether the primary of a resource can own its replica record under a two-node policy.

    A lost observer would answer no request for it, although the voters replace it.
    """
    group = cache.groups.get(resource.metadata.group, pb.Group())
    nodes = [cache.nodes.get(node.name, pb.Node()) for node in group.spec.nodes]
    is_on_pair = len(nodes) == 2 and all(node.spec.role != pb.NodeSpec.Observer for node in nodes)
    return is_on_pair and resource_kind(resource).has_owned_record


class ReplicaChangedDuringFreeze(Refused):
    """The replica changed during the freeze, so the clone may be inconsistent."""


class ReplicaManager:
    """Manages all replicas of one kind on this node."""

    def reconcile_standby(self, group: str) -> None:
        """Make the replicas of a group that is not active here follow the primary, and remove unwanted ones."""

    def reconcile_active(self, group: str) -> None:
        """Reconcile the replicas of a group that is active here, removing those whose resource is gone."""

    async def suspend(self, group: str) -> None:
        """Stop supervising a group's replicas, so that they are not restarted while the group is killed here."""

    def resume_tracking_replicas(self, previous: ObjectCache) -> set[str]:
        """Track the replicas of the previous agent, whose objects ``previous`` holds, and return their groups."""
        return set()

    def status_of(self, group: str, name: str) -> ReplicaStatus | None:
        """Return the status of a resource's replica for monitors, or None if this node has none."""
        return None

    def can_take_over(self, group: str) -> bool:
        """Return whether this node of a two-node cluster has all the data of the group."""
        return True

    def is_known_to_store(self, group: str) -> bool:
        """Return whether the store has every change that this node has made to the records of the group."""
        return True

    def is_switching_version(self, group: str) -> bool:
        """Return whether a primary of the group is down here for a major upgrade."""
        return False

    def on_policy_change(self) -> None:
        """Follow a change of the cluster's two-node policy."""

    async def before_agent_exit(self) -> None:
        """Prepare the replicas for the time without an agent."""


class CompositeReplicaManager(ReplicaManager):
    """Forwards each call to the managers of the kinds that this node has loaded."""

    def __init__(self) -> None:
        self.managers: list[ReplicaManager] = []

    def reconcile_standby(self, group: str) -> None:
        for manager in self.managers:
            manager.reconcile_standby(group)

    def reconcile_active(self, group: str) -> None:
        for manager in self.managers:
            manager.reconcile_active(group)

    async def suspend(self, group: str) -> None:
        for manager in self.managers:
            await manager.suspend(group)

    def resume_tracking_replicas(self, previous: ObjectCache) -> set[str]:
        return {group for manager in self.managers for group in manager.resume_tracking_replicas(previous)}

    def status_of(self, group: str, name: str) -> ReplicaStatus | None:
        return next(filter(None, (manager.status_of(group, name) for manager in self.managers)), None)

    def can_take_over(self, group: str) -> bool:
        answers = [manager.can_take_over(group) for manager in self.managers]  # The question may start a replica.
        return all(answers)

    def is_known_to_store(self, group: str) -> bool:
        return all(manager.is_known_to_store(group) for manager in self.managers)

    def is_switching_version(self, group: str) -> bool:
        return any(manager.is_switching_version(group) for manager in self.managers)

    def on_policy_change(self) -> None:
        for manager in self.managers:
            manager.on_policy_change()

    async def before_agent_exit(self) -> None:
        for manager in self.managers:
            await manager.before_agent_exit()
