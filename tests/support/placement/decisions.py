"""Run placement and read its decision by record type."""

from dataclasses import replace

from hasys.model.cluster_view import ClusterView, Node
from hasys.model.message_codes import Reason, ReasonKind
from hasys.model.placement_records import GroupRecord, NodeRecord, OperationRecord
from hasys.placement import decide as decide_module
from hasys.placement.decision import Decision, Event, RecordWrite
from hasys.placement.node_conditions import NodeCondition, condition_of


class DecisionSummary(Decision):
    """A decision whose steps are grouped by type for assertions."""

    @property
    def groups(self) -> dict[str, GroupRecord]:
        return self._last_writes(GroupRecord)

    @property
    def nodes(self) -> dict[str, NodeRecord]:
        return self._last_writes(NodeRecord)

    @property
    def operations(self) -> dict[str, OperationRecord]:
        return self._last_writes(OperationRecord)

    @property
    def events(self) -> list[Event]:
        return [step for step in self.steps if isinstance(step, Event)]

    def _last_writes[R: (GroupRecord, NodeRecord, OperationRecord)](self, kind: type[R]) -> dict[str, R]:
        """Return the last record of one type that the decision writes for each object."""
        return {s.name: s.record for s in self.steps if isinstance(s, RecordWrite) and isinstance(s.record, kind)}


def summarize(decision: Decision) -> DecisionSummary:
    return DecisionSummary(decision.changes, decision.next_check)


def decide(view: ClusterView, now: float) -> DecisionSummary:
    """Return the decision that placement makes at the time ``now``."""
    return summarize(decide_module.decide(replace(view, now=now)))


def condition_at(node: Node, now: float, view: ClusterView) -> NodeCondition:
    return condition_of(node, replace(view, now=now))


def has_reason(record: GroupRecord, kind: ReasonKind, *nodes: str) -> bool:
    """Return whether the record has this typed reason."""
    return record.typed_reason == Reason(kind, nodes)
