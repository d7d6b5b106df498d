"""What an agent reports becomes mutations, item by item: a stale one is refused and the rest goes on."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from google.protobuf.timestamp_pb2 import Timestamp

from hasys.api.client.auth import NODE, Caller
from hasys.api.schema.convert import event_time, seconds
from hasys.api.schema.errors import TooLarge
from hasys.api.schema.kinds import Ref, copy_object, executor_of, ref_of, resource_in
from hasys.model.lines import one_line
from hasys.store.machine import ClusterStateMachine
from hasys.v1 import api_pb2, store_pb2
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb

MAX_REPORT_ITEMS = 5_000
"""Most statuses, and most events, of one report."""
MAX_OUTPUT_CHARS = 4 * 1024
"""Most characters kept of a program's output."""
MAX_MESSAGE_CHARS = 1_024
"""Most characters of a message."""
MAX_AGE_SECONDS = 7 * 86_400.0
"""Most seconds that a report may say something happened ago."""
MAX_DRILL_STEPS = 1_000
"""Most steps that are kept of a drill."""
MONITOR_STATES = ("Waiting", "Ok", "Restarting", "Failed", "Idle")
MONITOR_ACTIONS = ("", "Alert", "Failover", "Stop", "Prefer")
RESOURCE_STATES = ("Stopped", "Starting", "Running", "Stopping", "Failed", "Unknown")
DATABASE_STATES = (
    "Stopped", "Crashed", "Copying", "Rewinding", "Starting", "Following", "InStep", "Promoting", "Primary", "Broken",
)  # fmt: skip
DIRECTORY_STATES = ("Receiving", "Beginning", "Writing", "Broken")
ReplicatedResource = pb.PostgreSQL | pb.ReplicatedDirectory
"""What has a copy on each node, of which each tells."""


@dataclass(frozen=True, slots=True)
class Receipt:
    """When and by whom a report was received."""

    clock: str = ""
    """The member that leads."""
    delay: float = 0.0
    """Seconds that the report was under way."""


def plan_report(
    request: api_pb2.ReportRequest, caller: Caller, machine: ClusterStateMachine, receipt: Receipt = Receipt()
) -> tuple[list[str], list[store_pb2.Mutation]]:
    """The refused items, one line each, and the mutations for the others. Raises ``TooLarge``."""
    items = request.statuses, request.events, request.monitors, request.copies, request.runs
    if any(len(entries) > MAX_REPORT_ITEMS for entries in items):
        raise TooLarge(f"a report of more than {MAX_REPORT_ITEMS} items: split it")
    refused: list[str] = []
    mutations: list[store_pb2.Mutation] = []
    for item in request.statuses:
        ref = Ref.of_key(item.key)
        old = machine.get(ref)
        reason = _status_refusal(request.node, item.status, old, machine)
        if reason:
            refused.append(f"{ref}: {reason}")
        elif old is not None:
            new = _with_status(old, item.status)
            if new is not None:
                mutations.append(store_pb2.Mutation(put_status=new, expect_version=_expected_version(old)))
    for monitor_report in request.monitors:
        ref = Ref.of_key(monitor_report.key)
        old = machine.get(ref)
        reason = _result_refusal(request.node, monitor_report.result, old, machine)
        if reason:
            refused.append(f"{ref}: {reason}")
        elif old is not None:
            mutations += _result_mutations(old, request.node, monitor_report.result, machine)
    for replica_report in request.copies:
        ref = Ref.of_key(replica_report.key)
        old = machine.get(ref)
        reason = _replica_refusal(request.node, replica_report.status, old, machine)
        if reason:
            refused.append(f"{ref}: {reason}")
        elif old is not None:
            _add_replica_status(mutations, old, request.node, replica_report.status, machine)
    for run in request.runs:
        reason, finished = _run_result(request.node, run, machine)
        if finished is None:
            refused.append(f"Operation/{one_line(run.operation)[:80]}: {reason}")
        else:
            mutations.append(store_pb2.Mutation(put_status=finished))
    for drill in request.drills:
        mutations += _drill_mutations(request.node, drill, machine)
    node = machine.get(Ref("Node", "", request.node))
    if request.HasField("certificate_ends") and node is not None:
        new = copy_object(node)
        new.node.status.certificate_ends.CopyFrom(request.certificate_ends)
        if new != node:  # its controllers write there too
            version = node.node.metadata.resource_version
            mutations.append(store_pb2.Mutation(put_status=new, expect_version=version))
    received = event_time()
    for event in request.events:
        mutation = store_pb2.Mutation(record=event)
        mutation.record.node = request.node
        mutation.record.message = one_line(event.message)[:MAX_MESSAGE_CHARS]
        mutation.record.cause = one_line(event.cause)[:MAX_MESSAGE_CHARS]
        if caller.role == NODE or not event.actor:
            mutation.record.actor = caller.actor
        _set_event_time(mutation.record, received, receipt)
        mutations.append(mutation)
    return refused, mutations


def _set_event_time(event: pb.Event, received: Timestamp, receipt: Receipt) -> None:
    """The times of all nodes become times of one clock, the leader's: its receipt, less how long ago the reporter's
    monotonic clock says that it was. What no network or wall clock can falsify but by the time under way."""
    event.clock = ""
    if event.HasField("age"):
        age = min(max(0.0, seconds(event.age)), MAX_AGE_SECONDS) + receipt.delay
        event.time.FromNanoseconds(max(0, received.ToNanoseconds() - round(age * 1e9)))
        event.clock = receipt.clock
        event.ClearField("age")
    elif not event.HasField("time"):
        event.time.CopyFrom(received)
        event.clock = receipt.clock


def _status_refusal(node: str, status: pb.ResourceStatus, old: pb.Object | None, machine: ClusterStateMachine) -> str:
    """Why this status is refused; empty when it is welcome."""
    member = resource_in(old) if old is not None else None
    if member is None:
        return "does not exist"
    if status.node != node:
        return f"reported by {node} for node {status.node!r}"
    if status.state not in RESOURCE_STATES:
        return f"state {status.state[:40]!r} is none of {', '.join(RESOURCE_STATES)}"
    group = machine.group(member.metadata.group)
    if group is None:
        return "its group does not exist"
    assignment = group.status.assignment
    if node == assignment.node:
        epoch = assignment.epoch
    elif node == assignment.previous_node:
        epoch = assignment.previous_epoch
    else:
        return f"node {node} is not assigned to group {member.metadata.group!r} (epoch {assignment.epoch})"
    if node == assignment.node == assignment.previous_node and status.epoch == assignment.previous_epoch:
        epoch = assignment.previous_epoch
    if status.epoch < epoch:
        return f"epoch {status.epoch} is older than {epoch}"
    if status.epoch > epoch:
        return f"epoch {status.epoch} was never assigned (now {epoch})"
    if status.epoch < member.status.epoch:
        return f"epoch {status.epoch} is older than {member.status.epoch}, which reported already"
    return ""


def _result_refusal(node: str, result: mpb.MonitorResult, old: pb.Object | None, machine: ClusterStateMachine) -> str:
    """Why this result of a monitor is refused; empty when it is welcome."""
    if old is None or not old.HasField("monitor"):
        return "does not exist"
    if result.state not in MONITOR_STATES:
        return f"state {result.state[:40]!r} is none of {', '.join(MONITOR_STATES)}"
    if result.action not in MONITOR_ACTIONS:
        return f"action {result.action[:40]!r} is none of {', '.join(MONITOR_ACTIONS[1:])}"
    group = machine.group(old.monitor.metadata.group)
    if group is None or node not in [entry.name for entry in group.spec.nodes]:
        return f"node {node} is none of the nodes of its group"
    if result.epoch > group.status.assignment.epoch:
        return f"epoch {result.epoch} was never assigned (now {group.status.assignment.epoch})"
    return ""


def _result_mutations(
    old: pb.Object, node: str, result: mpb.MonitorResult, machine: ClusterStateMachine
) -> Iterator[store_pb2.Mutation]:
    """The write that puts one node's result beside those of the others; nothing when that is what there is."""
    new = copy_object(old)
    nodes = new.monitor.status.nodes
    nodes[node].CopyFrom(result)
    nodes[node].message = one_line(result.message)[:MAX_MESSAGE_CHARS]
    for name in set(nodes) - _nodes_of(old.monitor.metadata.group, machine):
        del nodes[name]
    if new != old:  # two nodes may report at once: the second one reads the first one's result and writes both
        yield store_pb2.Mutation(put_status=new, expect_version=old.monitor.metadata.resource_version)


def _replica_refusal(node: str, status: pb.CopyStatus, old: pb.Object | None, machine: ClusterStateMachine) -> str:
    """Why this word about a copy is refused; empty when it is welcome."""
    replicated = _as_replicated(old)
    if replicated is None:
        return "does not exist"
    states = DATABASE_STATES if isinstance(replicated, pb.PostgreSQL) else DIRECTORY_STATES
    if status.state not in states:
        return f"state {status.state[:40]!r} is none of {', '.join(states)}"
    return "" if node in _nodes_of(replicated.metadata.group, machine) else f"node {node} is none of its group"


def _as_replicated(obj: pb.Object | None) -> ReplicatedResource | None:
    member = resource_in(obj) if obj is not None else None
    return member if isinstance(member, ReplicatedResource) else None


def _add_replica_status(
    mutations: list[store_pb2.Mutation], old: pb.Object, node: str, status: pb.CopyStatus, machine: ClusterStateMachine
) -> None:
    """Put what one node says of its copy beside the word of the others; into the write of the resource's status, if
    the same report has one."""
    ref = ref_of(old)
    pending = next((m.put_status for m in mutations if m.HasField("put_status") and ref_of(m.put_status) == ref), None)
    new = copy_object(old) if pending is None else pending
    replicated = _as_replicated(new)
    assert replicated is not None
    replicas = replicated.status.copies
    replicas[node].CopyFrom(status)
    replicas[node].message = one_line(status.message)[:MAX_MESSAGE_CHARS]
    for name in set(replicas) - _nodes_of(ref.group, machine):
        del replicas[name]
    if pending is None and new != old:
        mutations.append(store_pb2.Mutation(put_status=new, expect_version=_expected_version(old)))


def _expected_version(old: pb.Object) -> int:
    """Where two nodes write into one status, the second reads what the first one wrote and writes both."""
    replicated = _as_replicated(old)
    return replicated.metadata.resource_version if replicated is not None else 0


def _nodes_of(group: str, machine: ClusterStateMachine) -> set[str]:
    stored = machine.group(group)
    return {node.name for node in stored.spec.nodes} if stored is not None else set()


def _run_result(node: str, run: api_pb2.RunReport, machine: ClusterStateMachine) -> tuple[str, pb.Object | None]:
    """Why this result of ``hasys run`` is refused, or the operation that holds it; the controllers end it."""
    old = machine.get(Ref("Operation", "", run.operation))
    if old is None:
        return "does not exist", None
    spec, status = old.operation.spec, old.operation.status
    if executor_of(spec) != node:
        return f"is nothing that {node} runs", None
    if status.state != "Running" or status.run.outcome:
        return "does not run", None
    new = copy_object(old)
    result = new.operation.status.run
    result.CopyFrom(run.result)
    result.outcome = one_line(run.result.outcome)[:MAX_MESSAGE_CHARS] or "ended"
    result.output = run.result.output[-MAX_OUTPUT_CHARS:]
    return "", new


def _drill_mutations(node: str, drill: pb.DrillReport, machine: ClusterStateMachine) -> Iterator[store_pb2.Mutation]:
    """Each of its groups remembers it; one that was deleted meanwhile needs no memory."""
    report = pb.DrillReport()
    report.CopyFrom(drill)
    report.node, report.trouble = node, one_line(drill.trouble)[:MAX_MESSAGE_CHARS]
    del report.steps[MAX_DRILL_STEPS:]
    for step in report.steps:
        step.message = one_line(step.message)[:MAX_MESSAGE_CHARS]
    for group in dict.fromkeys(drill.groups):
        old = machine.get(Ref("Group", "", group))
        if old is not None and node in _nodes_of(group, machine):
            new = copy_object(old)
            new.group.status.drill.CopyFrom(report)
            yield store_pb2.Mutation(put_status=new, expect_version=old.group.metadata.resource_version)


def _with_status(old: pb.Object, status: pb.ResourceStatus) -> pb.Object | None:
    """The object with the new status; None when that is what it has."""
    new = copy_object(old)
    member, before = resource_in(new), resource_in(old)
    assert member is not None
    assert before is not None
    member.status.CopyFrom(status)
    for node, replica_status in before.status.copies.items():
        member.status.copies[node].CopyFrom(replica_status)
    member.status.message = one_line(status.message)[:MAX_MESSAGE_CHARS]
    member.status.output = status.output[-MAX_OUTPUT_CHARS:]
    return None if new == old else new
