"""From stored objects and lease facts to the frozen view that placement decides on.

Keeps what no object records: when this leader first saw an epoch, a phase, an attempt, an operation. A new leader
starts without these memories; deadlines then count from the beginning of its authority.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from hasys.api.schema.kinds import Ref
from hasys.config.members import member_from
from hasys.lease.facts import NodeFacts
from hasys.model import view as model
from hasys.model.timing import Timing
from hasys.store.leases import LeaseServer
from hasys.store.machine import ClusterStateMachine, ObjectChange
from hasys.store.port import ConsensusEngine, EngineStatus
from hasys.store.transaction import FINISHED_STATES
from hasys.store.values import group_of, node_of, observation_of, operation_of
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb

TIME_SLICE_SECONDS = 0.005
"""Seconds of reading at a stretch."""
_NO_FACTS = NodeFacts(since_contact=0.0)

MetricsSource = Callable[[str], mpb.NodeFigures | None]
"""What a node told this leader last, beside what is stored; None: nothing lately."""
EMPTY_METRICS = mpb.NodeFigures()


@dataclass(frozen=True, slots=True)
class LeaderTerm:
    """One leadership of this member, on its monotonic clock."""

    term: int
    since: float
    silent_since: float
    cold: bool


@dataclass(frozen=True, slots=True)
class _StoredNode:
    """A node without what only a leader knows."""

    node: model.Node
    keeps_log: bool
    """It has a store."""


class ViewBuilder:
    """Builds views; one per store process."""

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
        """Groups to read again; None: all."""
        self._last_groups: dict[str, model.Group] = {}
        """As this leadership saw them last, with the times since when they are so."""
        self._last_sources: dict[str, model.Group] = {}
        """What these were made from."""
        self._last_nodes: dict[str, model.Node] = {}
        self._node_cache: list[_StoredNode] | None = None
        """All nodes as they are stored; None: one of them changed."""
        self._unfinished: dict[str, pb.Operation] = {}
        """Operations that have not ended."""
        self._operation_since: dict[str, float] = {}
        self.denial_reason: Callable[[pb.Operation], str] = lambda operation: ""
        """Why who asked for it may not do so any more."""
        machine.subscribe(self._on_change)

    def reset(self) -> None:
        """A new leadership begins: what was seen in an earlier one proves nothing."""
        self._last_groups, self._last_nodes = {}, {}
        self._operation_since.clear()

    def build(self, now: float, term: LeaderTerm, timing: Timing) -> model.ClusterView:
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
                same = previous.may_hold is may_hold or previous.may_hold == may_hold  # it may name a thousand nodes
                if same and previous.claims == claimed and previous.oaths == overriding:
                    groups[name] = last  # with hundreds of groups, most are as they were
                    continue
            group = self._with_timestamps(stored, now)
            observed = replace(group.seen, may_hold=may_hold, claims=claimed, oaths=overriding)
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
                cut=status.unreachable.get(name),
                unable=metrics.unable if (metrics := self._get_metrics(name)) is not None else {},
                told=metrics is not None,
            )
            node = replace(stored.node, seen=observed)
            nodes[name] = node.with_change_times(self._last_nodes.get(name, node), now)
        return nodes

    def _stored_nodes(self) -> Sequence[_StoredNode]:
        """Read anew when one of them changed: a hundred of them must not keep the leader from its heartbeats."""
        if self._node_cache is None:
            self._node_cache = []
            for obj in self._machine.list("Node"):
                name = obj.node.metadata.name
                fencing = self._machine.get(Ref("Fencing", "", name))
                node = node_of(obj.node, fencing.fencing if fencing is not None else None)
                self._node_cache.append(_StoredNode(node, member_from(name, obj.node.spec).has_store))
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

    async def refresh(self) -> None:
        """Read what changed since the last view, in slices: after a start that is everything, and this process must
        send heartbeats meanwhile. Also for a member that does not lead: it may have to, from one moment to the next."""
        started = time.monotonic()
        for _ in self.read_changes():
            if time.monotonic() - started >= TIME_SLICE_SECONDS:
                await asyncio.sleep(0)
                started = time.monotonic()

    def read_changes(self) -> Iterator[None]:
        """The same, one group in each step."""
        if self._dirty is None:
            self._groups.clear()
            self._dirty = {obj.group.metadata.name for obj in self._machine.list("Group")}
            self._unfinished.clear()
            for obj in self._machine.list("Operation"):
                self._track_operation(obj.operation.metadata.name, obj.operation)
        while self._dirty:
            self._read_group(self._dirty.pop())
            yield

    def _read_group(self, name: str) -> None:
        group = self._machine.group(name)
        if group is None:
            self._groups.pop(name, None)
        else:
            self._groups[name] = group_of(group, self._machine.members_of(name))

    def _with_timestamps(self, group: model.Group, now: float) -> model.Group:
        """With the times since when this leader saw it, and what monitors found, as it is."""
        last = self._last_groups.get(group.name)
        if group.findings:
            first_seen = {(f.monitor, f.node): f.since for f in last.findings} if last else {}
            findings = tuple(replace(f, since=first_seen.get((f.monitor, f.node), now)) for f in group.findings)
            group = replace(group, findings=findings)
        if last is None:  # it is new, or this is the first look of a leader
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
        operations = sorted(self._unfinished.values(), key=lambda op: op.metadata.created.ToNanoseconds())
        names = {op.metadata.name for op in operations}
        self._operation_since = {name: since for name, since in self._operation_since.items() if name in names}
        wall = time.time()
        scheduled = {
            op.metadata.name for op in operations if op.status.state == "Pending" and op.spec.at.seconds > wall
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
    """Node -> group -> epoch, turned round."""
    by_group: dict[str, dict[str, int]] = {}
    for node, epochs in by_node.items():
        for group, epoch in epochs.items():
            by_group.setdefault(group, {})[node] = epoch
    return by_group
