"""Build one placement decision, keeping the changes so far and the view as it will be once they are written.

Later steps of a decision see the effects of earlier ones. For example, a drained node gives up its groups in the same
pass, and a phase is computed from the assignment that was just made. Each call of ``decide`` uses a new builder.
"""

from dataclasses import replace

from hasys.model import event_catalog, placement_records
from hasys.model.cluster_view import ClusterView, Group, Node, Operation
from hasys.model.scheduled_jobs import describe_interruption
from hasys.placement.decision import Change, Decision, DecisionStep, Event, FenceRequest, RecordWrite, StandbyDrop
from hasys.placement.failover_timing_breakdown import fault_duration
from hasys.placement.node_conditions import NodeCondition, condition_of, node_timeout_start_time

FUTURE_INDEX = 2**63
"""A log index greater than that of any report so far. Nothing can have been reported yet about a new change."""


class DecisionBuilder:
    """Collects the changes of one placement decision, grouped by the group, node or operation that they concern.

    Change a record with ``replace(record, ...)``.
    """

    def __init__(self, view: ClusterView) -> None:
        self.now = view.now
        self.nodes: dict[str, Node] = dict(view.nodes)
        self.groups: dict[str, Group] = dict(view.groups)
        self.view = replace(view, nodes=self.nodes, groups=self.groups)
        self._steps: dict[tuple[str, str], list[DecisionStep]] = {}
        self._cause_durations: dict[str, float] = {}
        """For each group that received a new epoch, the seconds for which the cause had lasted."""
        self._state_durations: dict[str, float] = {}
        """For each node whose state changed, the seconds for which it was in the old state or was unreachable."""
        self._next_check: float | None = None

    # ------------------------------------------------------------ reading
    def get_node_condition(self, node: str) -> NodeCondition:
        """Return the current condition of a node. Raises ``KeyError`` if the node is not a member."""
        return condition_of(self.nodes[node], self.view)

    def wait_start_time(self, since: float | None) -> float:
        """Return the start of a wait. If this leader did not observe it (None), the wait counts from its election."""
        return self.view.leader_since if since is None else since

    def stall_start_time(self, since: float | None, *groups: Group) -> float:
        """Return the start of a wait that begins again whenever a start or stop of these groups makes progress."""
        times = (group.seen.progress_at for group in groups if group.seen.progress_at is not None)
        return max((self.wait_start_time(since), *times))

    def check_deadline_or_schedule(self, deadline: float) -> bool:
        """Return whether the deadline has passed. If it has not, schedule another decision for that time."""
        if deadline > self.now and (self._next_check is None or deadline < self._next_check):
            self._next_check = deadline
        return self.now >= deadline

    def has_new_epoch(self, group: str) -> bool:
        """Return whether this decision gave the group a new epoch, so that its recorded phase refers to an older
        one.
        """
        return group in self._cause_durations

    # ------------------------------------------------------------ records
    def set_group_record(self, name: str, record: placement_records.GroupRecord) -> None:
        """Replace the record of a group."""
        before = self.groups[name]
        group = replace(before, record=record).with_change_times(before, self.now, FUTURE_INDEX)
        if record.assignment.epoch != before.assignment.epoch:
            assert record.assignment.epoch > before.assignment.epoch, "an epoch must increase"
            self._cause_durations[name] = fault_duration(before, self.view)
            holders = before.seen.may_hold | ({before.assignment.node} - {""})
            group = replace(group, seen=replace(group.seen, may_hold=holders))
        self.groups[name] = group
        self._add_steps("Group", name, RecordWrite("Group", name, record))
        if record.assignment.epoch != before.assignment.epoch and record.assignment.revoked:
            for job in before.running_jobs:  # A node that is lost or fenced cannot report them.
                cause = describe_interruption(name, job)
                self.add_group_event(name, "JobInterrupted", node=before.assignment.node, cause=cause)

    def set_group_assignment(self, name: str, assignment: placement_records.Assignment) -> None:
        """Replace the assignment of a group."""
        self.set_group_record(name, replace(self.groups[name].record, assignment=assignment))

    def move_group(
        self, name: str, node: str, cause: str, event: str, *, revoke: bool = False, operation: Operation | None = None
    ) -> None:
        """Assign the group to ``node``, or to no node if that is "", and record the event.

        With ``revoke``, the current holder loses its grant instead of stopping gracefully.
        """
        assignment = self.groups[name].assignment
        operation_name, actor = (operation.name, operation.actor) if operation else ("", "controller")
        moved = assignment.move_to(node, cause, operation=operation_name, revoke=revoke)
        # A node whose quorum override was not adopted has used up an epoch that the store never assigned.
        released = self.nodes[node].seen.released.get(name, 0) if node in self.nodes else 0
        self.set_group_assignment(name, replace(moved, epoch=max(moved.epoch, released + 1)))
        holder = assignment.node
        self.add_group_event(name, event, actor=actor, node=node or holder, previous=holder, cause=cause)

    def delete_group(self, name: str) -> None:
        """Delete a group together with its resources."""
        self.groups.pop(name)
        self._add_steps("Group", name, RecordWrite("Group", name, None))

    def drop_standbys(self, name: str, resource: str, nodes: frozenset[str]) -> None:
        """Keep these instances of a group's promotable resource from being promoted until they have caught up."""
        promotions = dict(self.groups[name].promotions)
        primary = promotions[resource].primary
        promotions[resource] = replace(promotions[resource], current=promotions[resource].current - nodes)
        self.groups[name] = replace(self.groups[name], promotions=promotions)
        self._add_steps("Group", name, StandbyDrop(name, resource, nodes))
        for node in sorted(nodes):
            self.add_group_event(name, "InstanceDropped", resource=resource, node=primary, cause=node)

    def set_node_record(self, name: str, record: placement_records.NodeRecord) -> None:
        """Replace the record of a node."""
        node = self.nodes[name]
        if record.state is not node.record.state:
            is_lost = record.state is placement_records.NodeState.LOST
            began = node_timeout_start_time(node, self.view) if is_lost else self.wait_start_time(node.seen.state_since)
            self._state_durations[name] = self.now - began
        self.nodes[name] = replace(node, record=record).with_change_times(node, self.now)
        self._add_steps("Node", name, RecordWrite("Node", name, record))

    def request_fence(self, name: str, executor: str, cause: str) -> None:
        """Create an operation in which the node ``executor`` powers off the node ``name``."""
        self._set_fencing_record(name, placement_records.FencingRecord("requested"))
        self._add_steps("Node", name, FenceRequest(name, executor, cause))

    def finish_fence_operation(self, name: str, error: str = "") -> None:
        """Record the end of a fence operation. ``error`` says why it failed, and is "" if it succeeded."""
        self._set_fencing_record(name, record := placement_records.FencingRecord(failed=error))
        self._add_steps("Node", name, RecordWrite("Fencing", name, record))

    def _set_fencing_record(self, name: str, record: placement_records.FencingRecord) -> None:
        fencing = self.nodes[name].fencing
        if fencing is not None:
            self.nodes[name] = replace(self.nodes[name], fencing=replace(fencing, record=record))

    # ------------------------------------------------------------ operations
    def start_operation(self, operation: Operation, epoch: int = 0) -> None:
        """Mark an operation as running. ``epoch`` is the group's epoch for which it waits."""
        record = placement_records.OperationRecord(placement_records.OperationState.RUNNING, epoch)
        self._add_steps(*transaction_key(operation, self.view), RecordWrite("Operation", operation.name, record))

    def set_operation_progress(self, operation: Operation, message: str) -> None:
        """Update the progress message of a running operation."""
        self.set_operation_record(operation, replace(operation.record, message=message))

    def set_operation_record(self, operation: Operation, record: placement_records.OperationRecord) -> None:
        """Replace the record of an operation whose state stays the same."""
        if record != operation.record:
            self._add_steps(*transaction_key(operation, self.view), RecordWrite("Operation", operation.name, record))

    def finish_operation(
        self, operation: Operation, succeeded: bool, message: str, epoch: int = 0, *, group_was_moving: bool = False
    ) -> None:
        """End an operation and record an event with its duration in seconds.

        Every operation ends through this method.
        """
        duration = self.now - self.wait_start_time(operation.since)
        state = placement_records.OperationState.SUCCEEDED if succeeded else placement_records.OperationState.FAILED
        reason = "OperationSucceeded" if succeeded else "OperationFailed"
        event = Event(
            reason,
            event_catalog.format_message(reason, operation=operation.name, cause=message),
            group=operation.group,
            node=operation.node,
            epoch=epoch,
            actor=operation.actor,
            duration=duration,
            cause=message,
            is_internal=operation.is_internal,
            is_routine=operation.concerns_only_caller,
        )
        record = placement_records.OperationRecord(state, epoch, message, duration, group_was_moving=group_was_moving)
        self._add_steps(*transaction_key(operation, self.view), RecordWrite("Operation", operation.name, record), event)

    # ------------------------------------------------------------ events
    def add_group_event(
        self, name: str, reason: str, *, actor: str = "controller", since: float | None = None, **fields: object
    ) -> None:
        """Record an event about a group at its current epoch.

        If the event has a duration, it counts from ``since`` or else from the beginning of the epoch. If this decision
        began the epoch, the duration is how long the cause had lasted.
        """
        group = self.groups[name]
        duration = (
            self._cause_durations[name]
            if name in self._cause_durations
            else self.now - self.wait_start_time(group.seen.epoch_since if since is None else since)
        )
        event = Event(
            reason,
            event_catalog.format_message(reason, group=name, **fields),
            group=name,
            node=str(fields.get("node", group.assignment.node)),
            epoch=group.assignment.epoch,
            actor=actor,
            duration=duration if event_catalog.get_reason(reason).has_duration else None,
            cause=str(fields.get("cause", "")),
        )
        self._add_steps("Group", name, event)

    def add_group_deleted_event(self, name: str) -> None:
        epoch = self.groups[name].assignment.epoch
        self._add_steps(
            "Group",
            name,
            Event("GroupDeleted", event_catalog.format_message("GroupDeleted", group=name), name, epoch=epoch),
        )

    def add_node_event(self, name: str, reason: str, *, actor: str = "controller", **fields: object) -> None:
        duration = (
            self._state_durations[name]
            if name in self._state_durations and event_catalog.get_reason(reason).has_duration
            else None
        )
        cause = str(fields.get("cause", ""))
        message = event_catalog.format_message(reason, node=name, **fields)
        self._add_steps("Node", name, Event(reason, message, node=name, actor=actor, duration=duration, cause=cause))

    # ------------------------------------------------------------ result
    def _add_steps(self, kind: str, name: str, *steps: DecisionStep) -> None:
        self._steps.setdefault((kind, name), []).extend(steps)

    def build(self) -> Decision:
        changes = tuple(Change(kind, name, tuple(steps)) for (kind, name), steps in self._steps.items())
        return Decision(changes, self._next_check)


def transaction_key(operation: Operation, view: ClusterView) -> tuple[str, str]:
    """Return the kind and name of the transaction for an operation's writes: its group's, its node's or its own."""
    if operation.group and operation.group in view.groups:
        return "Group", operation.group
    if operation.node and operation.node in view.nodes and not operation.group:
        return "Node", operation.node
    return "Operation", operation.name
