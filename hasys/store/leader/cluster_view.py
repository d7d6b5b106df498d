"""Build the immutable cluster view for placement from the stored objects and the lease facts.

The builder also remembers what no object records: when this leader first saw an epoch, a phase, an attempt or an
operation. A new leader starts without these times, so its deadlines count from the start of its leadership.
"""

import asyncio
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from hasys.api.schema.kinds import Ref
from hasys.api.schema.prose_fields import get_prose
from hasys.config.member_conversion import member_from_proto
from hasys.conversion.placement_input import group_of, node_of, observation_of, operation_of
from hasys.lease.leader_view_of_guards import NodeFacts
from hasys.model import cluster_view as model
from hasys.model.timing import Timing
from hasys.store.interfaces import ConsensusEngine, EngineStatus
from hasys.store.leader.lease_server import LeaseServer
from hasys.store.state_machine import ClusterStateMachine, ObjectChange
from hasys.store.transaction import FINISHED_STATES
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb

TIME_SLICE_SECONDS = 0.005
"""Time for which the builder reads before it yields to the event loop."""
_NO_FACTS = NodeFacts(since_contact=0.0)

MetricsSource = Callable[[str], mpb.NodeFigures | None]
"""Returns the metrics that a node last reported to this leader, or None if it has not reported recently."""
EMPTY_METRICS = mpb.NodeFigures()


@dataclass(frozen=True, slots=True)
class LeaderTerm:
    """One period in which this member leads. Times are on its monotonic clock."""

    term: int
    since: float
    silent_since: float
    cold: bool


@dataclass(frozen=True, slots=True)
class _StoredNode:
    """A node as it is stored, without the leader's observations."""

    node: model.Node
    keeps_log: bool
    """Whether the node runs a store."""


class ViewBuilder:
    """Builds cluster views incrementally. There is one instance per store process."""

    def __init__(
        self,
        name: str,
        machine: ClusterStateMachine,
        engine: ConsensusEngine,
        leases: LeaseServer,
        get_metrics: MetricsSource = lambda node: EMPTY_METRICS,
    ) -> None:
        self._name = name
        self._get_metrics = get_metrics
        self._machine = machine
        self._engine = engine
        self._leases = leases
        self._groups: dict[str, model.Group] = {}
        self._dirty: set[str] | None = None
        """The groups that must be read again. None means all groups."""
        self._last_groups: dict[str, model.Group] = {}
        """The groups of the previous view in this term, with the times since which they have been in their state."""
        self._last_sources: dict[str, model.Group] = {}
        """The stored groups from which ``_last_groups`` was built."""
        self._last_nodes: dict[str, model.Node] = {}
        self._node_cache: list[_StoredNode] | None = None
        """All nodes as they are stored, or None after any of them has changed."""
        self._unfinished: dict[str, pb.Operation] = {}
        """The operations that have not finished."""
        self._operation_since: dict[str, float] = {}
        self.denial_reason: Callable[[pb.Operation], str] = lambda operation: ""
        """Returns why the author of an operation is no longer allowed to request it, or ""."""
        machine.subscribe(self._on_change)

    def reset_for_new_term(self) -> None:
        """Discard all observations at the start of a new term, because those of an earlier term prove nothing."""
        self._last_groups, self._last_nodes = {}, {}
        self._operation_since.clear()

    def build(self, now: float, term: LeaderTerm, timing: Timing) -> model.ClusterView:
        """Return the current view of the cluster. Groups that have not changed keep their identity."""
        facts = self._leases.facts(now)
        for _ in self.read_changes():
            pass
        claims = _index_by_group({node: node_facts.adopted_overrides for node, node_facts in facts.items()})
        overrides = _index_by_group({node: node_facts.unbounded_overrides for node, node_facts in facts.items()})
        groups = {}
        for name, stored in self._groups.items():
            may_hold, claimed = self._leases.grantor.possible_holders(name, now), claims.get(name, {})
            overriding = frozenset(overrides.get(name, ()))
            last = self._last_groups.get(name)
            if last is not None and self._last_sources.get(name) is stored:
                previous = last.seen
                same = previous.may_hold is may_hold or previous.may_hold == may_hold  # may hold a thousand nodes
                if same and previous.override_epochs == claimed and previous.unbounded_overrides == overriding:
                    groups[name] = last  # the common case with hundreds of groups
                    continue
            group = self._with_timestamps(stored, now)
            observed = replace(group.seen, may_hold=may_hold, override_epochs=claimed, unbounded_overrides=overriding)
            groups[name] = replace(group, seen=observed)
        self._last_groups, self._last_sources = groups, dict(self._groups)
        status = self._engine.status()
        self._last_nodes = self._build_nodes(facts, status, now)
        return model.ClusterView(
            timing=timing,
            leader_since=term.since,
            silent_since=term.silent_since,
            now=now,
            wall_time=time.time(),
            cold=term.cold,
            nodes=self._last_nodes,
            groups=self._last_groups,
            operations=self._pending_operations(now),
            awaited_members=status.awaited_remote,
            awaited_survivor=status.awaited_survivor,
            served_groups=status.served_groups,
            has_competitor=bool(status.competitor),
            is_only_voter=len(status.voters) == 1,
        )

    # ------------------------------------------------------------ nodes
    def _build_nodes(self, facts: Mapping[str, NodeFacts], status: EngineStatus, now: float) -> dict[str, model.Node]:
        connected = {self._name, *status.connected}
        nodes = {}
        for stored in self._stored_nodes():
            name = stored.node.name
            observed = replace(
                observation_of(facts.get(name, _NO_FACTS)),
                connected=name in connected or not stored.keeps_log,
                needed=name in status.voters and not status.has_quorum_without(self._name, name),
                unreachable_addresses=status.unreachable.get(name),
                preflight_errors=get_prose(metrics, "unable")
                if (metrics := self._get_metrics(name)) is not None
                else {},
                preflight_reported=metrics is not None,
            )
            node = replace(stored.node, seen=observed)
            nodes[name] = node.with_change_times(self._last_nodes.get(name, node), now)
        return nodes

    def _stored_nodes(self) -> Sequence[_StoredNode]:
        """Return the stored nodes, cached until one changes.

        Reading a hundred nodes each time would delay heartbeats.
        """
        if self._node_cache is None:
            self._node_cache = []
            for obj in self._machine.list("Node"):
                name = obj.node.metadata.name
                fencing = self._machine.get(Ref("Fencing", "", name))
                node = node_of(obj.node, fencing.fencing if fencing is not None else None)
                self._node_cache.append(_StoredNode(node, member_from_proto(name, obj.node.spec).has_store))
        return self._node_cache

    # ------------------------------------------------------------ groups
    def _on_change(self, index: int, changes: Sequence[ObjectChange]) -> None:
        if not changes:
            self._dirty = None
        if not changes or any(change.ref.kind in ("Node", "Fencing") for change in changes):
            self._node_cache = None
        for change in changes:
            if change.ref.kind == "Operation":
                self._track_operation(change.ref.name, change.object.operation)
        if self._dirty is None:
            return
        for change in changes:
            if change.ref.kind == "Group":
                self._dirty.add(change.ref.name)
            elif change.ref.group:
                self._dirty.add(change.ref.group)

    async def read_changes_incrementally(self) -> None:
        """Read the changes since the last view, yielding to the event loop after each time slice.

        After a start the whole state must be read, and the process must send heartbeats meanwhile. Followers refresh
        too, because they can become leader at any moment.
        """
        started = time.monotonic()
        for _ in self.read_changes():
            if time.monotonic() - started >= TIME_SLICE_SECONDS:
                await asyncio.sleep(0)
                started = time.monotonic()

    def read_changes(self) -> Iterator[None]:
        """Read the changes since the last view, yielding after each group."""
        if self._dirty is None:
            self._groups.clear()
            self._dirty = {obj.group.metadata.name for obj in self._machine.list("Group")}
            self._unfinished.clear()
            for obj in self._machine.list("Operation"):
                self._track_operation(obj.operation.metadata.name, obj.operation)
        while self._dirty:
            self._refresh_cached_group(self._dirty.pop())
            yield

    def _refresh_cached_group(self, name: str) -> None:
        group = self._machine.group(name)
        if group is None:
            self._groups.pop(name, None)
        else:
            self._groups[name] = group_of(group, self._machine.members_of(name))

    def _with_timestamps(self, group: model.Group, now: float) -> model.Group:
        """Return the group with the times since which this leader has seen its state and its monitors' findings."""
        last = self._last_groups.get(group.name)
        if group.findings:
            first_seen = {(f.monitor, f.node): f.since for f in last.findings} if last else {}
            findings = tuple(replace(f, since=first_seen.get((f.monitor, f.node), now)) for f in group.findings)
            group = replace(group, findings=findings)
        if last is None:  # a new group, or this leader's first view
            return replace(group, seen=replace(group.seen, phase_since=now)) if self._last_nodes else group
        stored = self._machine.group(group.name)
        return group.with_change_times(last, now, stored.metadata.resource_version if stored else 0)

    # ------------------------------------------------------------ operations
    def _track_operation(self, name: str, operation: pb.Operation) -> None:
        if operation.status.state in FINISHED_STATES:
            self._unfinished.pop(name, None)
        else:
            self._unfinished[name] = operation

    def _pending_operations(self, now: float) -> tuple[model.Operation, ...]:
        """Return the unfinished operations, oldest first, each with the time at which this leader first saw it due."""
        operations = sorted(self._unfinished.values(), key=lambda op: op.metadata.created.ToNanoseconds())
        # The time limits of a move begin anew after its wait for scheduled jobs.
        names = {op.metadata.name for op in operations if not op.status.job_wait_until}
        self._operation_since = {name: since for name, since in self._operation_since.items() if name in names}
        wall = time.time()
        scheduled = {
            op.metadata.name
            for op in operations
            if op.status.state == "Pending" and (op.spec.at.seconds > wall or op.status.job_wait_until)
        }
        return tuple(
            operation_of(op, now)
            if op.metadata.name in scheduled
            else replace(
                operation_of(op, self._operation_since.setdefault(op.metadata.name, now)),
                denied=self.denial_reason(op) if op.status.state == "Pending" and op.spec.HasField("author") else "",
            )
            for op in operations
        )


def _index_by_group(by_node: Mapping[str, Mapping[str, int]]) -> dict[str, dict[str, int]]:
    """Turn a node -> group -> epoch mapping into a group -> node -> epoch mapping."""
    by_group: dict[str, dict[str, int]] = {}
    for node, epochs in by_node.items():
        for group, epoch in epochs.items():
            by_group.setdefault(group, {})[node] = epoch
    return by_group
