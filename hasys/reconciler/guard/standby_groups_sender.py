"""Tell the guard of a two-node cluster which groups this node would take over from their Active.

Once the other node is unreachable, the store can no longer be read. The guard therefore needs this information in
advance, and then decides according to the two-node policy. See docs/guides/two-servers.md.
"""

from collections.abc import Callable, Mapping

from hasys.api.schema.adoption_records import adoption_phase
from hasys.api.schema.data_holders import holders_of
from hasys.api.schema.kinds import Resource
from hasys.api.schema.post_lease_stop_time import can_outlive_lease, max_hazard, unmount_deadline, watchdog_deadline
from hasys.api.schema.protobuf_time_conversion import seconds
from hasys.guard.protocol import StandbyGroup
from hasys.model.adoption import AdoptionPhase
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.groups.supervision import is_in_maintenance
from hasys.reconciler.guard.connection import GuardConnection
from hasys.reconciler.state_sender_base import ChangeSender
from hasys.v1 import objects_pb2 as pb


class StandbyGroupsSender(ChangeSender):
    """Tells the guard of a two-node cluster which Standby groups this node would take over from their Active.

    Call ``notify`` when objects change or the guard connects.
    """

    def __init__(self, cache: ObjectCache, guard: GuardConnection, node: str) -> None:
        super().__init__("cannot send the list of Standby groups to the guard yet")
        self._cache = cache
        self._guard = guard
        self._node = node
        self.is_in_sync: Callable[[str], bool] = lambda _group: True
        """Returns whether this node has all the data of a group. Its replica may have been left behind."""
        self.is_enabled: Callable[[], bool] = lambda: True
        """Returns whether the node's policy has takeovers."""
        self._last_sent: tuple[int, Mapping[str, StandbyGroup]] = (0, {})
        """The guard session, and the groups that were sent in it."""

    async def _send(self) -> None:
        if not self.is_enabled():
            return
        if not (self._cache.synced and self._guard.is_connected):
            return
        local = self._cache.nodes.get(self._node)
        is_unavailable = local is not None and (local.spec.drained or bool(local.status.maintenance))
        epochs = (
            {}
            if is_unavailable
            else {
                name: epoch
                for name, group in self._cache.groups.items()
                if (epoch := takeover_epoch(group, self._node))
                and not self._guard.is_frozen(name)
                and self.is_in_sync(name)
                and self._are_volumes_in_sync(group)
                and not self._needs_confirmation(group)
                and not is_in_maintenance(self._cache, name, _find_holder(group, self._node))
            }
        )
        groups = {
            name: StandbyGroup(epoch, max(map(self._post_lease_activity_seconds, taken_together)))
            for name, epoch in epochs.items()
            if (taken_together := self._with_remote_anchors(name)) <= epochs.keys()
        }
        current = (self._guard.session, groups)
        if current != self._last_sent:
            await self._guard.set_standby(groups)
            self._last_sent = current

    def _with_remote_anchors(self, name: str) -> set[str]:
        """Return the group and those that it must run with, as far as this node does not have them yet.

        A follower is taken over only together with them, and no earlier.
        """
        names = {name}
        while (group := self._cache.groups.get(name)) is not None:
            name = group.spec.placement.with_group
            anchor = self._cache.groups.get(name)
            if not name or name in names or (anchor is not None and _find_holder(anchor, self._node) == self._node):
                break
            names.add(name)
        return names

    def _are_volumes_in_sync(self, group: pb.Group) -> bool:
        """Return whether the store lets this node serve the group's DRBD volumes."""
        resources = self._cache.resources(group.metadata.name).values()
        volumes = (resource for resource in resources if isinstance(resource, pb.ReplicatedVolume))
        return all(holders_of(group, volume).is_in_sync(self._node) for volume in volumes)

    def _needs_confirmation(self, group: pb.Group) -> bool:
        """Return whether the group may start here only once an operator has confirmed that its Active is off."""
        holder = self._cache.nodes.get(_find_holder(group, self._node), pb.Node())
        hazard = max_hazard(self._cache.resources(group.metadata.name).values())
        return not group.metadata.owner and hazard.needs_confirmation(seconds(holder.status.watchdog))

    def _post_lease_activity_seconds(self, group: str) -> float:
        """Return the seconds for which the group's resources can remain active after the Active's lease expires.

        The kernel blocks an address on time, and the guard removes mounts after that. A program ends at the latest when
        the watchdog resets the machine or when there has been time to power it off, which only an operator can do while
        there is no leader.
        """
        members: list[Resource | pb.Monitor] = [
            *self._cache.resources(group).values(),
            *self._cache.monitors(group).values(),
        ]
        if not can_outlive_lease(members):
            return 0.0
        name = _find_holder(self._cache.groups[group], self._node)
        holder = self._cache.nodes.get(name)
        watchdog = seconds(holder.status.watchdog) if holder is not None else 0.0
        fencing = self._cache.fencings.get(name)
        wait = seconds(fencing.spec.wait) if fencing is not None else 0.0
        return max(watchdog_deadline(watchdog), unmount_deadline(members) or 0.0, wait)


def takeover_epoch(group: pb.Group, node: str) -> int:
    """Return the epoch at which ``node`` would take over the group without its Active, or 0 if it would not.

    There is no takeover if an operator has reserved the decision (the group is Manual, paused or stopped). An earlier
    failure on this node is no obstacle, as for a leader that has no other node to choose.
    """
    assignment, spec = group.status.assignment, group.spec
    is_automatic = spec.failover.mode == pb.Failover.Auto and not group.status.paused
    # In the phase Starting, the Active may already be in the next one, after which no fence covers the service.
    is_managed = adoption_phase(group) in (None, AdoptionPhase.STOPPING, AdoptionPhase.ADOPTED)
    should_run = is_managed and not (assignment.stopped or group.metadata.HasField("deleting"))
    is_standby = any(candidate.name == node for candidate in spec.nodes) and _find_holder(group, node) not in ("", node)
    return max(assignment.epoch, assignment.previous_epoch) + 1 if is_automatic and should_run and is_standby else 0


def _find_holder(group: pb.Group, node: str) -> str:
    """Return the node that has the group from the point of view of ``node``, or "".

    The target of a switchover remains a Standby while the source stops the group, because the source may die meanwhile.
    """
    assignment = group.status.assignment
    is_arriving = assignment.node == node and assignment.previous_node and not assignment.revoked
    return assignment.previous_node if is_arriving else assignment.node
