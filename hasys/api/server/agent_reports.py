"""Turn an agent's report into mutations. Each item is judged separately, so a stale one does not block the rest."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial

from google.protobuf.message import Message
from google.protobuf.timestamp_pb2 import Timestamp

from hasys.api.client.caller_certificate_identity import NODE, Caller
from hasys.api.schema.errors import TooLarge
from hasys.api.schema.kinds import Ref, Resource, copy_object, executing_node_of, ref_of, resource_kind, unwrap_resource
from hasys.api.schema.node_steps.replies import (
    MAX_REPLY_BYTES,
    Answer,
    too_large,
)
from hasys.api.schema.proofs import proof_monitors
from hasys.api.schema.prose_fields import clear_codes, clear_codes_if_too_large, replace_prose, set_prose
from hasys.api.schema.protobuf_time_conversion import event_time, seconds
from hasys.api.server import divergence_updates, proof_updates
from hasys.api.server.call_context import MAX_LOG_COMMAND_BYTES
from hasys.model.coded_messages import msg
from hasys.model.event_catalog import PEER_REASONS
from hasys.model.log_format import escape_to_one_line
from hasys.store.limits import MAX_OBJECT_BYTES, MAX_REPORTED_EVENT_BYTES
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import api_pb2, store_pb2
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb

MAX_REPORT_ITEMS = 5_000
"""The maximum number of items of each type in one report."""
MAX_OUTPUT_CHARS = 4 * 1024
"""The amount of a program's output that is stored."""
MAX_MESSAGE_CHARS = 1_024
"""The length to which messages are truncated."""
MAX_AGE_SECONDS = 7 * 86_400.0
"""The largest age that a report may give for an event."""
_EVENTS_PER_SECOND = 500
"""The number of recent events among which one is sought that is younger than a second. Failovers send such reports."""
MAX_DRILL_STEPS = 1_000
"""The number of steps of a drill that are stored."""
MONITOR_STATES = ("Waiting", "Ok", "Restarting", "Failed", "Idle")
MONITOR_ACTIONS = ("", "Alert", "Failover", "Stop", "Prefer")
RESOURCE_STATES = ("Stopped", "Starting", "Running", "Stopping", "Failed", "Unknown")


@dataclass(frozen=True, slots=True)
class ReportContext:
    """The leader that received an agent's report and the report's transit time, which date its events."""

    clock: str = ""
    """The leader that received the report, whose clock dates the events."""
    delay: float = 0.0
    """The seconds that the report was in transit."""


def plan_report_mutations(
    request: api_pb2.ReportRequest,
    caller: Caller,
    machine: ClusterStateMachine,
    receipt: ReportContext = ReportContext(),
) -> tuple[list[str], list[store_pb2.Mutation]]:
    """Turn an agent's report into one line for each refused item and the store mutations for the others.

    May raise ``TooLarge``.
    """
    items = request.statuses, request.events, request.monitors, request.copies, request.runs
    if any(len(entries) > MAX_REPORT_ITEMS for entries in items):
        raise TooLarge(
            msg("api.report_too_large", "the report has more than {maximum} items: split it", maximum=MAX_REPORT_ITEMS)
        )
    refused: list[str] = []
    mutations: list[store_pb2.Mutation] = []
    failed: list[tuple[Ref, pb.ResourceStatus]] = []
    for item in request.statuses:
        ref = Ref.of_key(item.key)
        old = machine.get(ref)
        reason = _resource_status_refusal(request.node, item.status, old, machine)
        if reason:
            refused.append(f"{ref}: {reason}")
        elif old is not None:
            new = _with_status_if_changed(old, item.status)
            if new is not None:
                mutations.append(store_pb2.Mutation(put_status=new, expect_version=_expected_version(old)))
                if item.status.state == "Failed" and _is_current(ref.group, request.node, item.status.epoch, machine):
                    failed.append((ref, item.status))
    for monitor_report in request.monitors:
        ref = Ref.of_key(monitor_report.key)
        old = machine.get(ref)
        reason = _monitor_result_refusal(request.node, monitor_report.result, old, machine)
        if reason:
            refused.append(f"{ref}: {reason}")
        elif old is not None:
            mutations += _monitor_result_mutations(old, request.node, monitor_report.result, machine)
    for ref, status in failed:
        update = partial(proof_updates.record_failed_resource, name=ref.name, status=status)
        _update_proofs(mutations, ref.group, update, machine)
    for replica_report in request.copies:
        ref = Ref.of_key(replica_report.key)
        old = machine.get(ref)
        reason = _replica_status_refusal(request.node, replica_report.status, old, machine)
        if reason:
            refused.append(f"{ref}: {reason}")
        elif old is not None:
            _add_replica_status(mutations, old, request.node, replica_report.status, machine)
    for run in request.runs:
        reason, finished = _record_run_result(request.node, run, machine)
        if finished is None:
            refused.append(f"Operation/{escape_to_one_line(run.operation)[:80]}: {reason}")
        else:
            mutations.append(store_pb2.Mutation(put_status=finished))
    for drill in request.drills:
        drill.node = request.node
        if not drill.inconclusive:
            mutations += _drill_mutations(request.node, drill, machine)
        for group in () if drill.from_backup or drill.is_inspection else drill.groups:
            if request.node in _group_node_names(group, machine):
                _update_proofs(mutations, group, partial(proof_updates.record_drill, report=drill), machine)
    for group, backup in request.backups.items():
        mutations += _backup_mutations(request.node, group, backup, machine)
    for group, restore in request.restores.items():
        mutations += _restore_mutations(request.node, group, restore, machine)
    for group, epoch in request.ended_refusals.items():
        mutations += _ended_refusal_mutations(request.node, group, epoch, machine)
    for group, diverged in request.divergences.items():
        if request.node in _group_node_names(group, machine):
            mutations += divergence_updates.plan_addition(request.node, group, diverged.writes, machine, receipt.clock)
    node = machine.get(Ref("Node", "", request.node))
    if node is not None:
        new = copy_object(node)
        if request.HasField("certificate_ends"):
            new.node.status.certificate_ends.CopyFrom(request.certificate_ends)
        if request.figures.HasField("host"):
            new.node.status.virtual_platform = escape_to_one_line(request.figures.host.virtual_platform)[:80]
        if new != node:  # the controllers write this status too
            version = node.node.metadata.resource_version
            mutations.append(store_pb2.Mutation(put_status=new, expect_version=version))
    received = event_time()
    for event in _list_new_events(request, machine):
        mutation = store_pb2.Mutation(record=event)
        is_about_peer = event.reason in PEER_REASONS and event.regarding.kind == "Node"
        mutation.record.node = event.regarding.name if is_about_peer else request.node  # The actor names the reporter.
        if caller.role == NODE or not event.actor:
            mutation.record.actor = caller.actor
        _set_event_time(mutation.record, received, receipt)
        _sanitize_reported_messages(mutation.record, mutation.record, MAX_REPORTED_EVENT_BYTES)
        mutations.append(mutation)
    if sum(mutation.ByteSize() for mutation in mutations) > MAX_LOG_COMMAND_BYTES // 2:
        for mutation in mutations:
            clear_codes(mutation)
    return refused, mutations


def _list_new_events(request: api_pb2.ReportRequest, machine: ClusterStateMachine) -> list[pb.Event]:
    """Return the report's events without those that the node has committed before, and could not note as committed."""
    are_young = all(event.HasField("age") and not event.age.seconds for event in request.events)
    stored = machine.list("Event", limit=_EVENTS_PER_SECOND if are_young else 0) if request.events else ()
    committed = {obj.event.id for obj in stored} - {""}
    return [event for event in request.events if event.id not in committed]


def _sanitize_reported_messages(reported: Message, container: Message, max_bytes: int = MAX_OBJECT_BYTES // 2) -> None:
    """Escape and truncate the texts that an agent reported, and rebuild their translation codes.

    The texts are in ``reported``, which is a part of ``container``.

    Codes must never cause the store to refuse a write, so they are omitted if the container exceeds ``max_bytes``.
    That size is half of the store's limit, which leaves space for the fields that others add later.
    """
    replace_prose(reported, lambda text: escape_to_one_line(text)[:MAX_MESSAGE_CHARS])
    clear_codes_if_too_large(reported, max_bytes, container=container)


def _set_event_time(event: pb.Event, received: Timestamp, receipt: ReportContext) -> None:
    """Date an event on the leader's clock, as the time of receipt minus the age that the reporter measured.

    The age comes from a monotonic clock, so wall clocks have no effect and the only error is the transit time.
    """
    event.clock = ""
    if event.HasField("age"):
        age = min(max(0.0, seconds(event.age)), MAX_AGE_SECONDS) + receipt.delay
        event.time.FromNanoseconds(max(0, received.ToNanoseconds() - round(age * 1e9)))
        event.clock = receipt.clock
        event.ClearField("age")
    elif not event.HasField("time"):
        event.time.CopyFrom(received)
        event.clock = receipt.clock


def _resource_status_refusal(
    node: str, status: pb.ResourceStatus, old: pb.Object | None, machine: ClusterStateMachine
) -> str:
    """Return why a resource status is refused, or "" if it is accepted."""
    member = unwrap_resource(old) if old is not None else None
    if member is None:
        return "does not exist"
    if status.node != node:
        return f"reported by {node} for node {status.node!r}"
    if status.state not in RESOURCE_STATES:
        return f"state {status.state[:40]!r} is not one of {', '.join(RESOURCE_STATES)}"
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
        return f"epoch {status.epoch} is older than {member.status.epoch}, which was already reported"
    return ""


def _monitor_result_refusal(
    node: str, result: mpb.MonitorResult, old: pb.Object | None, machine: ClusterStateMachine
) -> str:
    """Return why a monitor result is refused, or "" if it is accepted."""
    if old is None or not old.HasField("monitor"):
        return "does not exist"
    if result.state not in MONITOR_STATES:
        return f"state {result.state[:40]!r} is not one of {', '.join(MONITOR_STATES)}"
    if result.action not in MONITOR_ACTIONS:
        return f"action {result.action[:40]!r} is not one of {', '.join(MONITOR_ACTIONS[1:])}"
    group = machine.group(old.monitor.metadata.group)
    if group is None or node not in [entry.name for entry in group.spec.nodes]:
        return f"node {node} is not a node of its group"
    if result.epoch > group.status.assignment.epoch:
        return f"epoch {result.epoch} was never assigned (now {group.status.assignment.epoch})"
    return ""


def _monitor_result_mutations(
    old: pb.Object, node: str, result: mpb.MonitorResult, machine: ClusterStateMachine
) -> Iterator[store_pb2.Mutation]:
    """Yield the mutation that stores one node's result next to those of the other nodes, unless it is unchanged."""
    new = copy_object(old)
    nodes = new.monitor.status.nodes
    nodes[node].CopyFrom(result)
    _sanitize_reported_messages(nodes[node], new)
    for name in set(nodes) - _group_node_names(old.monitor.metadata.group, machine):
        del nodes[name]
    if new.monitor.spec.HasField("proof") and _is_current(old.monitor.metadata.group, node, result.epoch, machine):
        proof_updates.record_check(new.monitor, node, nodes[node])
    if new != old:  # on a conflict with another node, the report is planned again
        yield store_pb2.Mutation(put_status=new, expect_version=old.monitor.metadata.resource_version)


def _is_current(group: str, node: str, epoch: int, machine: ClusterStateMachine) -> bool:
    """Return whether the group is assigned to the node under this epoch."""
    stored = machine.group(group)
    return stored is not None and (stored.status.assignment.node, stored.status.assignment.epoch) == (node, epoch)


def _update_proofs(
    mutations: list[store_pb2.Mutation], group: str, update: Callable[[pb.Monitor], None], machine: ClusterStateMachine
) -> None:
    """Apply ``update`` to each monitor that proves the group, extending the report's mutation of it if there is one."""
    for monitor in proof_monitors(machine.members_of(group).values()):
        pending = _find_pending_status(mutations, Ref("Monitor", group, monitor.metadata.name))
        new = pb.Object(monitor=monitor) if pending is None else pending
        update(new.monitor)
        _sanitize_reported_messages(new.monitor.status.proof, new)
        if pending is None and new.monitor != monitor:
            mutations.append(store_pb2.Mutation(put_status=new, expect_version=monitor.metadata.resource_version))


def _find_pending_status(mutations: list[store_pb2.Mutation], ref: Ref) -> pb.Object | None:
    return next((m.put_status for m in mutations if m.HasField("put_status") and ref_of(m.put_status) == ref), None)


def _replica_status_refusal(
    node: str, status: pb.CopyStatus, old: pb.Object | None, machine: ClusterStateMachine
) -> str:
    """Return why a replica status is refused, or "" if it is accepted."""
    replicated = _as_replicated(old)
    if replicated is None:
        return "does not exist"
    states = resource_kind(replicated).replica_states
    if status.state not in states:
        return f"state {status.state[:40]!r} is not one of {', '.join(states)}"
    return (
        ""
        if node in _group_node_names(replicated.metadata.group, machine)
        else f"node {node} is not a node of its group"
    )


def _as_replicated(obj: pb.Object | None) -> Resource | None:
    member = unwrap_resource(obj) if obj is not None else None
    return member if member is not None and resource_kind(member).replica_states else None


def _add_replica_status(
    mutations: list[store_pb2.Mutation], old: pb.Object, node: str, status: pb.CopyStatus, machine: ClusterStateMachine
) -> None:
    """Store one node's replica status next to those of the other nodes.

    If the same report already updates the resource's status, extend that mutation instead of adding one.
    """
    ref = ref_of(old)
    pending = _find_pending_status(mutations, ref)
    new = copy_object(old) if pending is None else pending
    replicated = _as_replicated(new)
    assert replicated is not None
    replicas = replicated.status.copies
    pulse = replicas[node].volume.pulse
    replicas[node].CopyFrom(status)
    if pulse > status.volume.pulse:  # A node that was reverted to a snapshot must not erase the evidence.
        replicas[node].volume.pulse = pulse
    _sanitize_reported_messages(replicas[node], new)
    for name in set(replicas) - _group_node_names(ref.group, machine):
        del replicas[name]
    if pending is None and new != old:
        mutations.append(store_pb2.Mutation(put_status=new, expect_version=_expected_version(old)))


def _expected_version(old: pb.Object) -> int:
    """Return the resource version on which a status write is conditional, or 0 for an unconditional write.

    It is conditional if several nodes write the status, so that none overwrites another.
    """
    replicated = _as_replicated(old)
    return replicated.metadata.resource_version if replicated is not None else 0


def _group_node_names(group: str, machine: ClusterStateMachine) -> set[str]:
    stored = machine.group(group)
    return {node.name for node in stored.spec.nodes} if stored is not None else set()


def _record_run_result(node: str, run: api_pb2.RunReport, machine: ClusterStateMachine) -> tuple[str, pb.Object | None]:
    """Return either why a result of ``hasys node exec`` is refused, or the operation with the result added.

    The controllers then finish the operation.
    """
    old = machine.get(Ref("Operation", "", run.operation))
    if old is None:
        return "does not exist", None
    spec, status = old.operation.spec, old.operation.status
    if executing_node_of(spec) != node:
        return f"is not executed by {node}", None
    if status.state != "Running" or status.run.outcome:
        return "is not running", None
    new = copy_object(old)
    result = new.operation.status.run
    if run.result.progress_seconds:
        result.progress_seconds = run.result.progress_seconds
        return "", new
    result.CopyFrom(run.result)
    result.ClearField("progress_seconds")
    result.output = run.result.output[-MAX_OUTPUT_CHARS:]
    if len(result.reply.encode()) > MAX_REPLY_BYTES:
        result.reply = Answer.of_error(too_large()).encode()
    if not result.outcome:
        set_prose(result, outcome=msg("api.run_ended", "ended"))
    _sanitize_reported_messages(result, new)
    return "", new


def _drill_mutations(node: str, drill: pb.DrillReport, machine: ClusterStateMachine) -> Iterator[store_pb2.Mutation]:
    """Yield the mutations that record the drill in each of its groups, skipping groups that have been deleted."""
    report = pb.DrillReport()
    report.CopyFrom(drill)
    report.ClearField("from_backup")
    del report.steps[MAX_DRILL_STEPS:]
    for group in dict.fromkeys(drill.groups):
        old = machine.get(Ref("Group", "", group))
        if old is not None and node in _group_node_names(group, machine):
            new = copy_object(old)
            stored = new.group.status.sandbox if drill.is_inspection else new.group.status.drill
            stored.CopyFrom(report)
            _sanitize_reported_messages(stored, new)
            yield store_pb2.Mutation(put_status=new, expect_version=old.group.metadata.resource_version)


def _backup_mutations(
    node: str, group: str, status: pb.GroupBackupStatus, machine: ClusterStateMachine
) -> Iterator[store_pb2.Mutation]:
    """Yield the mutation that records a changed status of the group's present repository."""
    old = machine.get(Ref("Group", "", group))
    if old is None or not old.group.spec.HasField("backup") or node not in _group_node_names(group, machine):
        return
    new = copy_object(old)
    new.group.status.backup.CopyFrom(status)
    new.group.status.backup.node = node
    _sanitize_reported_messages(new.group.status.backup, new)
    if new != old and status.repository == old.group.spec.backup.repository:
        yield store_pb2.Mutation(put_status=new, expect_version=old.group.metadata.resource_version)


def _restore_mutations(
    node: str, group: str, status: pb.RestoreStatus, machine: ClusterStateMachine
) -> Iterator[store_pb2.Mutation]:
    """Yield the mutation that records the status of a restore."""
    old = machine.get(Ref("Group", "", group))
    if old is not None and node in _group_node_names(group, machine):
        new = copy_object(old)
        new.group.status.restore.CopyFrom(status)
        new.group.status.restore.node = node
        _sanitize_reported_messages(new.group.status.restore, new)
        yield store_pb2.Mutation(put_status=new, expect_version=old.group.metadata.resource_version)


def _ended_refusal_mutations(
    node: str, group: str, epoch: int, machine: ClusterStateMachine
) -> Iterator[store_pb2.Mutation]:
    """Yield the mutation that forgets the node's refusal at this epoch. Placement then counts the node as untried."""
    old = machine.get(Ref("Group", "", group))
    if old is None or old.group.status.assignment.node == node:
        return
    if (failure := old.group.status.failures.get(node)) and failure.refused and failure.epoch == epoch:
        new = copy_object(old)
        del new.group.status.failures[node]
        yield store_pb2.Mutation(put_status=new, expect_version=old.group.metadata.resource_version)


def _with_status_if_changed(old: pb.Object, status: pb.ResourceStatus) -> pb.Object | None:
    """Return the object with the new status, or None if the status is unchanged."""
    new = copy_object(old)
    member, before = unwrap_resource(new), unwrap_resource(old)
    assert member is not None
    assert before is not None
    member.status.CopyFrom(status)
    member.status.output = status.output[-MAX_OUTPUT_CHARS:]
    _sanitize_reported_messages(member.status, new)
    for node, replica_status in before.status.copies.items():
        member.status.copies[node].CopyFrom(replica_status)
    member.status.ClearField("promotion")
    if before.status.HasField("promotion"):
        member.status.promotion.CopyFrom(before.status.promotion)
    return None if new == old else new
