"""What grants depend on, read from the applied state: built anew only when it changed."""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass

from hasys.api.schema import kinds
from hasys.api.schema.convert import seconds, timing_of
from hasys.api.schema.farms import runs_directly
from hasys.api.schema.kinds import Ref
from hasys.api.schema.outliving import TIMED_KINDS, can_outlive_lease, unmount_deadline, watchdog_deadline
from hasys.lease.assignments import Assignments, GroupAssignment
from hasys.model.buckets import from_hex
from hasys.store.machine import ClusterStateMachine, ObjectChange
from hasys.v1 import objects_pb2 as pb
from hasys.v1.api_pb2 import WatchResponse


@dataclass(frozen=True, slots=True)
class LeaseOverrun:
    """What the members of a group may leave behind on a lost node; see hasys/api/schema/outliving.py."""

    unmounted_after: float | None
    outlives_lease: bool


class AssignmentCache:
    """The :class:`Assignments` of a state machine. ``get_watchdog``: seconds of a node's armed one, by its guard's word."""

    def __init__(
        self,
        machine: ClusterStateMachine,
        get_watchdog: Callable[[str], float] = lambda node: 0.0,
        get_awaited: Callable[[], Sequence[str]] = tuple,
    ) -> None:
        """``get_awaited``: members of other sites that may have taken over what could run there."""
        self._machine = machine
        self._get_watchdog = get_watchdog
        self._get_awaited = get_awaited
        self._awaited: Sequence[str] = ()
        """What ``get_awaited`` said when all groups were read last."""
        self._assignments = Assignments({})
        self._stale: set[str] | None = None
        """Groups to read anew; None: all."""
        self._overruns: dict[str, LeaseOverrun] = {}
        """Of each group, until its members change."""
        self._node_inputs: dict[str, object] = {}
        """What counts of each node."""
        self._linger_times: dict[str, float] = {}
        """Of each node, until one of them changes."""
        machine.subscribe(self._on_change)

    def __call__(self) -> Assignments:
        """The same object until something changed."""
        if self._stale is None:
            self._rebuild_all()
        elif self._stale:
            self._rebuild_groups(self._stale)
        return self._assignments

    def invalidate(self) -> None:
        """A watchdog was armed, or is no longer."""
        self._stale = None

    def check_awaited_members(self) -> None:
        """The members there may have answered, or have to."""
        if self._get_awaited() != self._awaited:
            self._stale = None

    # ------------------------------------------------------------ what changed
    def _on_change(self, index: int, changes: Sequence[ObjectChange]) -> None:
        if not changes:  # everything, by a snapshot
            self._overruns.clear()
            self._stale = None
        for change in changes:
            self._invalidate_for(change)

    def _invalidate_for(self, change: ObjectChange) -> None:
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
            if change.object.group.spec.mode == pb.GroupSpec.Farm:  # each seat has its share from it
                self._stale |= {
                    name for name, assignment in self._assignments.groups.items() if assignment.farm == ref.name
                }
        if ref.group and (change.type != WatchResponse.MODIFIED or ref.kind in TIMED_KINDS):
            self._overruns.pop(ref.group, None)
            if self._stale is not None:
                self._stale.add(ref.group)

    # ------------------------------------------------------------ reading
    def _rebuild_all(self) -> None:
        nodes = {obj.node.metadata.name: obj.node for obj in self._machine.list("Node")}
        self._node_inputs = {name: _assignment_inputs(node) for name, node in nodes.items()}
        self._linger_times.clear()
        self._awaited = self._get_awaited()
        groups = [obj.group.metadata.name for obj in self._machine.list("Group")]
        for deleted in self._overruns.keys() - set(groups):
            del self._overruns[deleted]
        fenced = {name: node.status.fence_boot_id for name, node in nodes.items() if node.status.fence_confirmed}
        self._stale = set()
        self._assignments = Assignments(
            {name: assignment for name in groups if (assignment := self._read_assignment(name)) is not None}, fenced
        )

    def _rebuild_groups(self, stale: Collection[str]) -> None:
        """With 5,000 groups a leader must not read all of them because one changed."""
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
        """None: it is gone, or nobody may have it yet."""
        group = self._machine.group(name)
        if group is None:
            self._overruns.pop(name, None)
        if group is None or self._machine.successor:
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
            overrun=self._unmount_overrun(group.metadata.name),
            node_overruns=self._linger_by_node(group),
            earlier=tuple((holder.node, holder.epoch) for holder in assignment.earlier),
            carried=assignment.carried,
            candidates=_override_candidates(group),
            farm=group.metadata.owner,
            share=self._bucket_share(group) if group.metadata.owner else 0,
        )

    def _bucket_share(self, instance: pb.Group) -> int:
        """The buckets that the seat's farm wants on its node."""
        farm = self._machine.group(instance.metadata.owner)
        shares = farm.status.farm.shares if farm is not None else {}
        node = instance.spec.nodes[0].name
        return from_hex(shares[node]) if node in shares else 0

    def _unmount_overrun(self, group: str) -> float:
        """Addresses are muted by the kernel; a mount may live on until its guard has unmounted it."""
        unmounted_after = self._get_overrun(group).unmounted_after
        return 0.0 if unmounted_after is None else self._max_ttl() + unmounted_after

    def _linger_by_node(self, group: pb.Group) -> dict[str, float]:
        """Anything more than addresses may live on until a watchdog stops the machine; a fence from outside is waited
        for. On every node that has or had the group by the record, or may have it by an oath."""
        overrun = self._get_overrun(group.metadata.name)
        if not overrun.outlives_lease:
            return {}
        assignment = group.status.assignment
        nodes = {
            assignment.node,
            assignment.previous_node,
            *(holder.node for holder in assignment.earlier),
            *(node.name for node in group.spec.nodes),
        }
        linger_times = {node: linger for node in sorted(nodes - {""}) if (linger := self._linger_time(node))}
        if overrun.unmounted_after is not None:
            linger_times |= {node: math.inf for node in nodes - {""} if self._stays_up(node)}
        return linger_times

    def _get_overrun(self, group: str) -> LeaseOverrun:
        if (overrun := self._overruns.get(group)) is None:
            stored_group = self._machine.group(group)
            members = [
                kinds.unwrap(obj)
                for obj in self._machine.members_of(group).values()
                if runs_directly(stored_group, obj)
            ]
            overrun = self._overruns[group] = LeaseOverrun(unmount_deadline(members), can_outlive_lease(members))
        return overrun

    def _linger_time(self, node: str) -> float:
        if (linger := self._linger_times.get(node)) is None:
            linger = self._linger_times[node] = max(
                watchdog_deadline(self._watchdog_timeout(node)), self._fence_wait(node)
            )
        return linger

    def _watchdog_timeout(self, node: str) -> float:
        """Seconds of the node's watchdog: as it says now, or as recorded, which a new leader knows of a lost node."""
        obj = self._machine.get(Ref("Node", "", node))
        return max(self._get_watchdog(node), seconds(obj.node.status.watchdog) if obj is not None else 0.0)

    def _stays_up(self, node: str) -> bool:
        """Nothing ends the node: a disk that it had is free only when somebody says so."""
        obj = self._machine.get(Ref("Node", "", node))
        return obj is not None and obj.node.status.stays_up

    def _fence_wait(self, node: str) -> float:
        """Seconds that a fence of the node from outside is waited for."""
        obj = self._machine.get(Ref("Fencing", "", node))
        return seconds(obj.fencing.spec.wait) if obj is not None else 0.0

    def _max_ttl(self) -> float:
        """Longest time that a lease may last after its last proof."""
        clusters = [obj.cluster for obj in self._machine.list("Cluster")]
        return max(
            (max(timing_of(cluster.spec).ttl, seconds(cluster.status.ttl_max)) for cluster in clusters), default=0.0
        )


def _assignment_inputs(node: pb.Node) -> object:
    """What assignments depend on. The rest of a node's status changes often."""
    status = node.status
    fenced_boot_id = status.fence_boot_id if status.fence_confirmed else ""
    return node.spec.site, seconds(status.watchdog), status.stays_up, status.fence_confirmed, fenced_boot_id


def _override_candidates(group: pb.Group) -> frozenset[str]:
    """Whose oath for the group is taken over; a group that is being deleted is nobody's."""
    if group.metadata.HasField("deleting") or group.spec.mode != pb.GroupSpec.Mirror:
        return frozenset()
    return frozenset(node.name for node in group.spec.nodes)
