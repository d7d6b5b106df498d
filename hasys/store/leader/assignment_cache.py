"""Derive the inputs of lease grants from the applied state, and rebuild them only when they change."""

import math
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from typing import cast

from hasys.api.schema import kinds
from hasys.api.schema.farm_expansion import is_run_by_group_itself
from hasys.api.schema.kinds import Ref
from hasys.api.schema.post_lease_stop_time import (
    TIMED_KINDS,
    can_outlive_lease,
    max_hazard,
    unmount_deadline,
    watchdog_deadline,
)
from hasys.api.schema.protobuf_time_conversion import seconds, timing_of
from hasys.lease.assignments import Assignments, GroupAssignment
from hasys.model.farm_bucket_sets import from_hex
from hasys.model.lost_node_hazard import Hazard
from hasys.store.raft.awaited_survivor_file import Wait
from hasys.store.state_machine import ClusterStateMachine, ObjectChange
from hasys.v1 import objects_pb2 as pb
from hasys.v1.api_pb2 import WatchResponse


@dataclass(frozen=True, slots=True)
class PostLeaseActivity:
    """How a group's resources can stay active on a lost node; see hasys/api/schema/post_lease_stop_time.py."""

    unmounted_after: float | None
    outlives_lease: bool
    hazard: Hazard


class AssignmentCache:
    """A cache of the :class:`Assignments` that follow from the state machine. Call it to get the current value."""

    def __init__(
        self,
        machine: ClusterStateMachine,
        get_watchdog: Callable[[str], float] = lambda node: 0.0,
        get_awaited: Callable[[], Sequence[str]] = tuple,
    ) -> None:
        """Subscribe to changes of the state machine.

        ``get_watchdog`` returns the timeout in seconds of a node's armed watchdog, as its guard reports it.
        ``get_awaited`` returns the members at other sites that may have taken over the groups that can run there.
        """
        self._machine = machine
        self._get_watchdog = get_watchdog
        self._get_awaited = get_awaited
        self._awaited: Sequence[str] = ()
        """The result of ``get_awaited`` at the last full rebuild."""
        self.get_survivor_wait: Callable[[], Wait] = Wait
        """Returns the competing survivors, and the only groups that a node may hold while there are any."""
        self._survivor_wait = Wait()
        self._assignments = Assignments({})
        self._stale: set[str] | None = None
        """The groups that must be read again. None means all groups."""
        self._overruns: dict[str, PostLeaseActivity] = {}
        """The lease overrun of each group, cached until the group's resources or monitors change."""
        self._node_inputs: dict[str, object] = {}
        """For each node, the fields that assignments depend on."""
        self._linger_times: dict[str, float] = {}
        """The linger time of each node, cached until any node changes."""
        machine.subscribe(self._on_change)

    def __call__(self) -> Assignments:
        """Return the current assignments. The same object is returned until something changes."""
        if self._stale is None or self.get_survivor_wait() != self._survivor_wait:
            self._rebuild_all()
        elif self._stale:
            self._rebuild_stale_groups(self._stale)
        return self._assignments

    def invalidate(self) -> None:
        """Force a full rebuild, because a watchdog was armed or disarmed."""
        self._stale = None

    def invalidate_if_awaited_changed(self) -> None:
        """Force a full rebuild if the set of remote members that must answer to rule out a site takeover changed."""
        if self._get_awaited() != self._awaited:
            self._stale = None

    # ------------------------------------------------------------ change tracking
    def _on_change(self, index: int, changes: Sequence[ObjectChange]) -> None:
        if not changes:  # a snapshot replaced the whole state
            self._overruns.clear()
            self._stale = None
        for change in changes:
            self._invalidate_for(change)

    def _invalidate_for(self, change: ObjectChange) -> None:
        """Mark the cached values that depend on the changed object as stale."""
        ref = change.ref
        if ref.kind == "Node":
            if (
                self._node_inputs.get(ref.name) != _assignment_inputs(change.object.node)
                or change.type == WatchResponse.DELETED
            ):
                self._stale = None
        elif ref.kind in ("Cluster", "Fencing"):
            self._stale = None
        elif self._stale is not None and ref.kind == "Group":
            self._stale.add(ref.name)
            if change.object.group.spec.mode == pb.GroupSpec.Farm:  # each instance takes its share from the farm
                self._stale |= {
                    name for name, assignment in self._assignments.groups.items() if assignment.farm == ref.name
                }
        if ref.group and (change.type != WatchResponse.MODIFIED or ref.kind in TIMED_KINDS):
            self._overruns.pop(ref.group, None)
            if self._stale is not None:
                self._stale.add(ref.group)

    # ------------------------------------------------------------ rebuilding
    def _rebuild_all(self) -> None:
        nodes = {obj.node.metadata.name: obj.node for obj in self._machine.list("Node")}
        self._node_inputs = {name: _assignment_inputs(node) for name, node in nodes.items()}
        self._linger_times.clear()
        self._awaited, self._survivor_wait = self._get_awaited(), self.get_survivor_wait()
        groups = [obj.group.metadata.name for obj in self._machine.list("Group")]
        for deleted in self._overruns.keys() - set(groups):
            del self._overruns[deleted]
        fenced = {name: node.status.fence_boot_id for name, node in nodes.items() if node.status.fence_confirmed}
        self._stale = set()
        self._assignments = Assignments(
            {name: assignment for name in groups if (assignment := self._read_assignment(name)) is not None}, fenced
        )

    def _rebuild_stale_groups(self, stale: Collection[str]) -> None:
        """Read only the stale groups. With 5,000 groups, the leader cannot afford to read all after each change."""
        self._stale = set()
        groups = dict(self._assignments.groups)
        for name in stale:
            if (assignment := self._read_assignment(name)) is None:
                groups.pop(name, None)
            else:
                groups[name] = assignment
        if any(groups.get(name) != self._assignments.groups.get(name) for name in stale):
            self._assignments = Assignments(groups, self._assignments.fenced)

    def _read_assignment(self, name: str) -> GroupAssignment | None:
        """Return the group's assignment, or None if the group was deleted or no node may hold it yet."""
        group = self._machine.group(name)
        if group is None:
            self._overruns.pop(name, None)
        is_withheld = self._survivor_wait.survivors and name not in self._survivor_wait.groups
        if group is None or self._machine.next_generation_starter or is_withheld:
            return None
        sites = {self._site_of(node.name) for node in group.spec.nodes} if self._awaited else ()
        return self._build_assignment(group) if len(sites) < 2 else None

    def _site_of(self, node: str) -> str:
        obj = self._machine.node(node)
        return obj.spec.site if obj is not None else ""

    def _build_assignment(self, group: pb.Group) -> GroupAssignment:
        assignment = group.status.assignment
        return GroupAssignment(
            node=assignment.node,
            epoch=assignment.epoch,
            version=group.status.resources_version,
            previous_node=assignment.previous_node,
            previous_epoch=assignment.previous_epoch,
            revoked=assignment.revoked,
            overrun=self._max_mount_time_after_proof(group.metadata.name),
            node_overruns=self._post_lease_time_by_node(group),
            unbounded=self._find_unbounded_nodes(group),
            earlier=tuple((holder.node, holder.epoch) for holder in assignment.earlier),
            carried=assignment.carried,
            candidates=_override_candidates(group),
            farm=group.metadata.owner,
            share=self._get_hash_bucket_mask(group) if group.metadata.owner else 0,
        )

    def _get_hash_bucket_mask(self, instance: pb.Group) -> int:
        """Return, as a bit mask, the client hash buckets that a load-balancing farm assigns to the instance's node."""
        farm = self._machine.group(instance.metadata.owner)
        shares = farm.status.farm.shares if farm is not None else {}
        node = instance.spec.nodes[0].name
        return from_hex(shares[node]) if node in shares else 0

    def _max_mount_time_after_proof(self, group: str) -> float:
        """Return how long a group's mount can last after a majority last confirmed the leader, or 0 without mounts.

        The kernel blocks addresses in time, but a mount remains until the guard has unmounted it.
        """
        unmounted_after = self._get_post_lease_activity(group).unmounted_after
        return 0.0 if unmounted_after is None else self._max_lease_ttl() + unmounted_after

    def _post_lease_time_by_node(self, group: pb.Group) -> dict[str, float]:
        """Return, for each node, how long the group's resources can stay active there after the node is lost.

        Resources other than addresses can stay active until a watchdog resets the machine, and an external fence is
        waited for. The result covers every node that is recorded as a current or previous holder, and every node that
        could hold the group through a quorum override.
        """
        overrun = self._get_post_lease_activity(group.metadata.name)
        if not overrun.outlives_lease:
            return {}
        assignment = group.status.assignment
        nodes = {
            assignment.node,
            assignment.previous_node,
            *(holder.node for holder in assignment.earlier),
            *(node.name for node in group.spec.nodes),
        }
        linger_times = {node: linger for node in sorted(nodes - {""}) if (linger := self._time_until_fenced(node))}
        if overrun.unmounted_after is not None:
            linger_times |= {node: math.inf for node in nodes - {""} if self._cannot_self_fence(node)}
        return linger_times

    def _find_unbounded_nodes(self, group: pb.Group) -> frozenset[str]:
        """Return the recorded holders for which no time is long enough to wait.

        A node that was removed from the cluster could neither report nor be confirmed to be off.
        """
        hazard, assignment = self._get_post_lease_activity(group.metadata.name).hazard, group.status.assignment
        if not hazard or group.metadata.owner:
            return frozenset()
        holders = (assignment.node, assignment.previous_node, *(holder.node for holder in assignment.earlier))
        members = (node for node in holders if self._machine.node(node) is not None)
        return frozenset(node for node in members if hazard.needs_confirmation(self._watchdog_timeout(node)))

    def _get_post_lease_activity(self, group: str) -> PostLeaseActivity:
        if (overrun := self._overruns.get(group)) is None:
            stored_group = self._machine.group(group)
            members = [
                cast("kinds.Resource | pb.Monitor", kinds.unwrap(obj))
                for obj in self._machine.members_of(group).values()
                if is_run_by_group_itself(stored_group, obj)
            ]
            overrun = self._overruns[group] = PostLeaseActivity(
                unmount_deadline(members), can_outlive_lease(members), max_hazard(members)
            )
        return overrun

    def _time_until_fenced(self, node: str) -> float:
        """Return the seconds until the node's watchdog or external fence has stopped it, whichever is longer."""
        if (linger := self._linger_times.get(node)) is None:
            linger = self._linger_times[node] = max(
                watchdog_deadline(self._watchdog_timeout(node)), self._external_fence_wait_time(node)
            )
        return linger

    def _watchdog_timeout(self, node: str) -> float:
        """Return the node's watchdog timeout in seconds: the larger of the reported and the recorded value.

        A new leader knows only the recorded value of a node that is already lost.
        """
        obj = self._machine.get(Ref("Node", "", node))
        return max(self._get_watchdog(node), seconds(obj.node.status.watchdog) if obj is not None else 0.0)

    def _cannot_self_fence(self, node: str) -> bool:
        """Return whether the node has no way to stop itself, so that only an operator can declare its disks free."""
        obj = self._machine.get(Ref("Node", "", node))
        return obj is not None and obj.node.status.stays_up

    def _external_fence_wait_time(self, node: str) -> float:
        """Return the seconds to wait for an external fence of the node."""
        obj = self._machine.get(Ref("Fencing", "", node))
        return seconds(obj.fencing.spec.wait) if obj is not None else 0.0

    def _max_lease_ttl(self) -> float:
        """Return the longest time that a lease can last after a majority last confirmed the leader that granted it."""
        clusters = [obj.cluster for obj in self._machine.list("Cluster")]
        return max(
            (max(timing_of(cluster.spec).ttl, seconds(cluster.status.ttl_max)) for cluster in clusters), default=0.0
        )


def _assignment_inputs(node: pb.Node) -> object:
    """Return the fields of a node that assignments depend on. The rest of its status changes often."""
    status = node.status
    fenced_boot_id = status.fence_boot_id if status.fence_confirmed else ""
    return node.spec.site, seconds(status.watchdog), status.stays_up, status.fence_confirmed, fenced_boot_id


def _override_candidates(group: pb.Group) -> frozenset[str]:
    """Return the nodes that the leader lets keep the group if they ran it without quorum (a quorum override).

    There are none while the group is being deleted.
    """
    if group.metadata.HasField("deleting") or group.spec.mode != pb.GroupSpec.Mirror:
        return frozenset()
    return frozenset(node.name for node in group.spec.nodes)
