"""Build the part of a group's status that follows from its objects, whether they are committed or only observed."""

from collections.abc import Collection

from google.protobuf.timestamp_pb2 import Timestamp

from hasys.api.schema import group_backups, proofs, protobuf_time_conversion
from hasys.api.schema.adoption_view import summarize_adoption
from hasys.api.schema.displayed_status import resource_state_and_node
from hasys.api.schema.diverged_writes import list_unresolved
from hasys.api.schema.kinds import RESOURCE_KINDS, kind_name, unwrap_resource
from hasys.api.schema.monitor_validation import covers_node, monitor_type, monitored_nodes
from hasys.api.schema.node_fencing import explain_missing_fencing
from hasys.api.schema.prose_fields import get_prose, set_prose
from hasys.api.schema.protobuf_time_conversion import seconds
from hasys.api.schema.virtual_ip_interfaces import applies_to_node
from hasys.model.cluster_view import ClusterView
from hasys.model.coded_messages import concat, encode_codes, join_texts, msg
from hasys.placement import promotable_eligibility
from hasys.store.leader import database_status, directory_replica_status
from hasys.store.leader.status_cache import GroupStatusInputs
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import api_pb2 as api
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb


def read_inputs(group: pb.Group) -> GroupStatusInputs:
    """Return the inputs that follow from the group and the time."""
    is_backup_overdue = group_backups.is_overdue(group, protobuf_time_conversion.now().seconds)
    return GroupStatusInputs(0.0, (), drill_overdue=_is_drill_overdue(group), backup_overdue=is_backup_overdue)


def describe_group(
    machine: ClusterStateMachine,
    group: pb.Group,
    view: ClusterView | None,
    inputs: GroupStatusInputs,
    lost: Collection[str] = (),
) -> api.GroupView:
    """Return the group with its resources and monitors. ``lost`` names the lost nodes if there is no ``view``."""
    spec, status = group.spec, group.status
    result = api.GroupView(
        name=group.metadata.name,
        mode=pb.GroupSpec.Mode.Name(spec.mode),
        failover_mode=pb.Failover.Mode.Name(spec.failover.mode),
        epoch=status.assignment.epoch,
        phase=status.phase,
        paused=status.paused,
        in_maintenance=bool(status.maintenance),
        stopped=status.assignment.stopped,
        since=status.assignment.since if status.assignment.HasField("since") else None,
        labels=group.metadata.labels,
        paused_until=status.paused_until if status.HasField("paused_until") else None,
        drill=status.drill if status.HasField("drill") else None,
        sandbox=status.sandbox if status.sandbox.HasField("kept_until") else None,
        drill_overdue=inputs.drill_overdue,
        backup=_backup_view(machine, group, inputs) if spec.HasField("backup") else None,
        restore=status.restore if status.HasField("restore") else None,
        adoption=summarize_adoption(status.adoption),
        diverged_writes=list_unresolved(status),
        planned=[
            api.PlannedView(
                operation=op.name, type=op.type.value, node=op.node, at=Timestamp(seconds=op.at),
                actor=op.actor, reason=op.reason,
            )
            for op in inputs.planned
        ],
    )  # fmt: skip
    for ref, obj in machine.members_of(group.metadata.name).items():
        if ref.kind in RESOURCE_KINDS:
            result.resources.append(_resource_status(obj, status.assignment))
            resource = unwrap_resource(obj) if view is not None else None  # An observation lacks the other nodes.
            if resource and (warning := explain_missing_fencing(resource, group, machine.get)):
                _append_message(result.resources[-1], warning)
            active = status.assignment.node
            if obj.HasField("virtual_ip") and (not active or applies_to_node(obj.virtual_ip.spec, active)):
                result.addresses.append(obj.virtual_ip.spec.address.partition("/")[0])
            if obj.HasField("postgresql"):
                result.resources[-1].database.CopyFrom(database_status.database_view(group, obj.postgresql, view))
            if view is not None and obj.HasField("postgresql"):
                _add_database_replicas(result.resources[-1])
            if obj.HasField("replicated_directory"):
                _add_directory_replicas(result.resources[-1], group, obj.replicated_directory, view, lost)
            if view is not None and obj.ocf_resource.spec.promotable:
                _add_promotable_instances(result.resources[-1], group.metadata.name, view)
        elif obj.HasField("monitor"):
            result.monitors.extend(_monitor_statuses(obj.monitor, status.assignment))
    if monitors := proofs.proof_monitors(machine.members_of(group.metadata.name).values()):
        result.proof.CopyFrom(api.ProofView(results=proofs.list_results(group, monitors)))
    set_prose(result, maintenance=get_prose(status, "maintenance"))
    return result


def _backup_view(machine: ClusterStateMachine, group: pb.Group, inputs: GroupStatusInputs) -> api.GroupBackupView:
    members = machine.members_of(group.metadata.name).values()
    return api.GroupBackupView(
        spec=group.spec.backup,
        status=group_backups.current_status(group),
        overdue=inputs.backup_overdue,
        recent_changes=group_backups.list_recent_changes(group),
        not_covered=group_backups.list_uncovered(group, filter(None, map(unwrap_resource, members))),
        directories=sorted(filter(None, (obj.replicated_directory.spec.path for obj in members))),
    )


def _is_drill_overdue(group: pb.Group) -> bool:
    """Return whether two scheduled drills should have run since the last one."""
    if not group.spec.HasField("drill"):
        return False
    last = group.status.drill.began if group.status.drill.HasField("began") else group.metadata.created
    return protobuf_time_conversion.now().seconds > last.seconds + 2 * seconds(group.spec.drill.every)


def _resource_status(obj: pb.Object, assignment: pb.Assignment) -> api.ResourceView:
    """Return a resource's status as last reported. A report from an older epoch is disregarded."""
    stored = unwrap_resource(obj)
    assert stored is not None, "members of a group are resources"
    result = api.ResourceView(kind=kind_name(stored), name=stored.metadata.name)
    status = stored.status
    is_current = status.epoch == assignment.epoch or (
        status.epoch == assignment.previous_epoch and assignment.previous_node
    )
    if not assignment.node and not assignment.previous_node:
        result.state = "Stopped"
    elif is_current:
        state, result.node = resource_state_and_node(stored)
        result.state = state or "Unknown"
        set_prose(result, message=get_prose(status, "message"))
        result.servers.update(status.servers)
    else:
        result.node, result.state = assignment.node, "Unknown"
    return result


def _add_database_replicas(result: api.ResourceView) -> None:
    """Append the messages of the database replicas on reachable nodes, except for the node that serves."""
    for replica in result.database.replicas:
        if replica.message and replica.node != result.node:
            _append_message(result, concat(replica.node, ": ", get_prose(replica, "message")))
    for reachable in result.database.replicas:
        if reachable.details.backup.warning:
            _append_message(result, concat(reachable.node, ": ", get_prose(reachable.details.backup, "warning")))


def _add_promotable_instances(result: api.ResourceView, group: str, view: ClusterView) -> None:
    """Append for each other node whether its instance could be promoted, and why not."""
    if group in view.groups and (text := promotable_eligibility.describe(result.name, view.groups[group], view)):
        _append_message(result, text)


def _add_directory_replicas(
    result: api.ResourceView,
    group: pb.Group,
    directory: pb.ReplicatedDirectory,
    view: ClusterView | None,
    lost: Collection[str] = (),
) -> None:
    replicas = list(directory_replica_status.replica_views(group, directory, view, lost=lost))
    result.copies.extend(replicas)
    if directory_replica_status.is_awaiting_restart(group, directory):  # The directory's own message says so.
        return
    notable = directory_replica_status.omit_lost_replicas(replicas, view, lost)
    if summary := directory_replica_status.summarize_unhealthy_replicas(notable):
        _append_message(result, summary)


def _append_message(result: api.ResourceView, text: str) -> None:
    set_prose(result, message=join_texts("; ", filter(None, (get_prose(result, "message"), text))))


def _monitor_statuses(monitor: pb.Monitor, assignment: pb.Assignment) -> list[api.MonitorView]:
    """Return a monitor's status as last reported by each node that runs it."""
    spec = monitor.spec
    common = api.MonitorView(
        name=monitor.metadata.name, watches=monitor_type(spec), action=mpb.MonitorSpec.Action.Name(spec.action)
    )
    views = []
    for node, result in sorted(monitor.status.nodes.items()):
        if result.state == "Idle" or (result.epoch and (node, result.epoch) != (assignment.node, assignment.epoch)):
            continue  # not running, or the result is from another epoch
        if not covers_node(spec, node):
            continue
        views.append(api.MonitorView(node=node, state=result.state, message=result.message, codes=result.codes))
        views[-1].MergeFrom(common)
    if (
        not views
        and spec.nodes
        and assignment.node
        and not monitored_nodes(spec, [*spec.nodes, assignment.node], assignment.node)
    ):
        return []  # None of its nodes has the role in which it runs, so no result is due.
    if not views:
        message = (
            msg("group_status.monitor_not_running", "not running on any node yet")
            if assignment.node
            else msg("group_status.monitor_group_stopped", "the group is stopped")
        )
        views.append(api.MonitorView(state="Waiting", message=message, codes=encode_codes(message)))
        views[-1].MergeFrom(common)
    return views
