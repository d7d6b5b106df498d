"""Convert stored objects to the immutable values that placement decides on."""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from typing import Any

from hasys.api.schema import differences, fence_levels, proofs
from hasys.api.schema.adoption_records import adoption_phase
from hasys.api.schema.diverged_writes import explain_unresolved
from hasys.api.schema.farm_expansion import is_run_by_group_itself
from hasys.api.schema.field_rules import fill_defaults
from hasys.api.schema.group_stop_time import group_stop_timeout
from hasys.api.schema.kinds import RESOURCE_KINDS, Ref, resource_kind, unwrap_resource
from hasys.api.schema.kinds.ocf_resource import is_semisynchronous
from hasys.api.schema.kinds.replicated_volume import explain_reverted_volumes, explain_unsafe_volumes
from hasys.api.schema.monitor_validation import covers_node
from hasys.api.schema.promotion import promotion_record_of
from hasys.api.schema.protobuf_time_conversion import duration_field_seconds, seconds
from hasys.api.schema.unfinished_commands import NEW_DATA_LABEL
from hasys.api.schema.virtual_ip_interfaces import monitored_interface_on
from hasys.conversion import preconditions
from hasys.conversion.records import (
    fencing_record,
    group_record,
    node_record,
    operation_record,
    replica_metadata_of,
)
from hasys.lease.leader_view_of_guards import NodeFacts
from hasys.model import cluster_view as model
from hasys.model.adoption import GroupAdoption
from hasys.model.coded_messages import msg, node_text, restore_codes
from hasys.model.database_replica_record import SLOT_NOT_COPIED, DatabaseHistory
from hasys.model.log_format import escape_to_one_line
from hasys.model.monitor_failures import MonitorAction, MonitorFailure
from hasys.model.network_faults import InterfaceLossPolicy
from hasys.model.placement_records import ResourceState
from hasys.model.scheduled_jobs import MAX_REPORTED_RUNS, is_job_name
from hasys.v1 import objects_pb2 as pb

RUN_TIMEOUT_SECONDS = 60.0
"""Default timeout of a command that ``hasys node exec`` starts."""
MAX_COMMAND_CHARS = 200
"""Maximum length of a command line in the event history."""
MAX_LAG_SECONDS = 90
"""Lag that a remote directory replica may have for a planned move.

It is one batch interval, plus the minute that a graceful stop waits for the last batch.
"""


def observation_of(facts: NodeFacts) -> model.NodeObservation:
    """Return what the leader has observed of a node through its guard."""
    health = facts.health
    return model.NodeObservation(
        last_heard=facts.last_seen,
        confirmed=facts.confirmed_at,
        armed=health.armed,
        agent_alive=health.agent_connected,
        message=node_text(health.message),
        boot_id=facts.boot,
        last_boot=facts.last_seen_boot,
        released=facts.released,
        in_use=facts.lingering,
        serving=facts.serving,
        connected_to=facts.draining,
        open=facts.open_buckets,
        networks=health.networks,
        networks_since=facts.networks_changed_at,
        watchdog=health.watchdog_timeout,
        stays_up=facts.cannot_self_fence,
        disk_failed=health.disk_failed,
        takeover_groups=health.takeover_groups,
    )


def node_of(node: pb.Node, fencing: pb.Fencing | None = None) -> model.Node:
    """Convert a Node object and its Fencing object, without the leader's observations."""
    role = model.Role(pb.NodeSpec.Role.Name(node.spec.role))
    node_fencing = fencing_of(fencing) if fencing is not None else None
    name, site, copies = node.metadata.name, node.spec.site, node.spec.copies
    return model.Node(name, role, node_record(node), fencing=node_fencing, site=site, is_learner=copies)


def fencing_of(fencing: pb.Fencing) -> model.Fencing:
    spec = fencing.spec
    return model.Fencing(
        fence_levels.describe_agents(spec),
        duration_field_seconds(spec, "delay"),
        tuple(spec.nodes),
        fencing_record(fencing.status),
    )


def group_of(group: pb.Group, members: Mapping[Ref, pb.Object]) -> model.Group:
    """Convert a Group object with its resources and monitors, without the leader's observations."""
    spec, failover = group.spec, group.spec.failover
    members = {ref: obj for ref, obj in members.items() if is_run_by_group_itself(group, obj)}
    return model.Group(
        name=group.metadata.name,
        candidates=tuple(map(_candidate_node_of, spec.nodes)),
        manual=failover.mode == pb.Failover.Manual,
        farm=spec.mode == pb.GroupSpec.Farm,
        owner=group.metadata.owner,
        drain=duration_field_seconds(spec.farm, "drain"),
        needs=tuple(spec.needs),
        rules=_rules_of(spec.placement),
        stop_timeout=group_stop_timeout(group, filter(None, map(unwrap_resource, members.values()))),
        limit=_failover_limit(failover.limit) if failover.HasField("limit") else None,
        failback=duration_field_seconds(failover.failback, "quiet") if failover.HasField("failback") else None,
        reboots=failover.reboot_failed_node,
        interfaces=interfaces_of(group, members),
        lost_networks=InterfaceLossPolicy(pb.GroupNetwork.Lost.Name(spec.network.lost)),
        needs_gateway=spec.network.gateway == pb.GroupNetwork.Check,
        deleting=group.metadata.HasField("deleting"),
        resources=tuple(resource_of(ref, obj) for ref, obj in sorted(members.items()) if ref.kind in RESOURCE_KINDS),
        has_address=any(ref.kind == "VirtualIP" for ref in members),
        findings=tuple(finding for _, obj in sorted(members.items()) for finding in monitor_failures_of(obj)),
        unmet_preconditions=preconditions.unmet_preconditions(group, members),
        record=group_record(group.status),
        forgotten=frozenset(name for name in group.status.copies if _is_orphaned_record(group, name, members)),
        replicas={
            ref.name: _database_replicas(obj.postgresql) for ref, obj in members.items() if ref.kind == "PostgreSQL"
        },
        volumes=frozenset(ref.name for ref in members if ref.kind == "ReplicatedVolume"),
        promotions={
            ref.name: replace(
                promotion_record_of(obj.ocf_resource.status),
                is_semisynchronous=is_semisynchronous(obj.ocf_resource.spec.agent),
            )
            for ref, obj in members.items()
            if obj.ocf_resource.spec.promotable and not obj.ocf_resource.metadata.HasField("deleting")
        },
        differences=(summaries := differences.summarize(differences.evaluate(group))),
        compared_with=differences.reference_node(group) if summaries else "",
        failed_proofs=proofs.explain_failures(group, members.values()),
        divergence=explain_unresolved(group) or explain_unsafe_volumes(members.values()),
        reverted_replica=explain_reverted_volumes(members.values()),
        adoption=_adoption_of(group),
        new_data_node=group.metadata.labels.get(NEW_DATA_LABEL, ""),
        **_directory_fields(members, {node.name for node in spec.nodes}),
    )


def _adoption_of(group: pb.Group) -> GroupAdoption | None:
    phase, record = adoption_phase(group), group.status.adoption
    return None if phase is None else GroupAdoption(record.product, phase, record.holders.get(group.metadata.name, ""))


def _rules_of(rules: pb.GroupPlacement) -> model.PlacementRules:
    return model.PlacementRules(
        rules.with_group, tuple(rules.apart_from), tuple(rules.prefer_with), tuple(rules.prefer_apart_from)
    )


def _database_replicas(database: pb.PostgreSQL) -> dict[str, model.DatabaseReplica]:
    return {
        node: model.DatabaseReplica(
            status.state,
            restore_codes(status.message, status.codes),
            _history_of(status),
            tuple(slot.name for slot in status.postgresql.slots if slot.type == "logical" and not slot.problem),
            _slot_problems_of(status),
            unlogged_bytes=status.postgresql.unlogged.size_bytes,
            free_bytes=(
                status.postgresql.unlogged.free_bytes if status.postgresql.unlogged.HasField("free_bytes") else None
            ),
            unlogged_missing=frozenset(status.postgresql.unlogged.missing),
        )
        for node, status in database.status.copies.items()
    }


def _slot_problems_of(status: pb.CopyStatus) -> dict[str, str]:
    problems = {slot.name: restore_codes(slot.problem, slot.codes) for slot in status.postgresql.slots}
    return {name: text for name, text in problems.items() if text != SLOT_NOT_COPIED}


def _history_of(status: pb.CopyStatus) -> DatabaseHistory | None:
    if not status.HasField("history"):
        return None
    history = status.history
    return DatabaseHistory(history.system, history.timeline, history.was_primary, history.was_promoted_by_hasys)


def _candidate_node_of(node: pb.GroupNode) -> model.Candidate:
    weight = node.weight if node.HasField("weight") else 1
    takeover = node.takeover == pb.GroupNode.Auto if node.HasField("takeover") else None
    return model.Candidate(node.name, node.priority, weight, takeover)


def _directory_fields(members: Mapping[Ref, pb.Object], nodes: Collection[str]) -> dict[str, Any]:
    """Return the fields of a group that describe its replicated directories.

    All directories of a group share one in-sync set, and each node reports the same for all of them. Reports from nodes
    that have left the group are ignored.
    """
    directories = [
        obj.replicated_directory for ref, obj in sorted(members.items()) if ref.kind == "ReplicatedDirectory"
    ]
    if not (active := [directory for directory in directories if not directory.metadata.HasField("deleting")]):
        return {}
    reports = {
        node: _directory_report(status)
        for directory in active
        for node, status in directory.status.copies.items()
        if node in nodes
    }
    first_copy = next((directory.spec.first_copy for directory in active if directory.spec.first_copy), "")
    return {
        "has_directories": True,
        "directory_replicas": reports,
        "first_copy": first_copy,
        "has_unreplicated_directory": not all(directory.status.copies for directory in active),
    }


def _directory_report(status: pb.CopyStatus) -> model.DirectoryReplica:
    metadata = replica_metadata_of(status.directory.notes) if status.directory.HasField("notes") else None
    secondaries = status.directory.others.items() if status.state == "Writing" else ()
    remote = frozenset(node for node, other in secondaries if other.far and other.HasField("until") and not other.why)
    # same clock
    lag = {node: status.since.seconds - other.until.seconds for node, other in secondaries if not other.current}
    lagging = frozenset(node for node in remote if lag.get(node, 0) > MAX_LAG_SECONDS)
    replica, is_writing = status.directory, status.state == "Writing"
    return model.DirectoryReplica(
        replica.life,
        metadata,
        replica.files,
        is_writing,
        remote,
        lagging,
        replica.shutdown_boot_id,
        replica.checkpoint,
        dict(replica.counts),
    )


def _is_orphaned_record(group: pb.Group, name: str, members: Mapping[Ref, pb.Object]) -> bool:
    """Return whether a replica record belongs to a deleted resource. A recreated volume does not inherit the record."""
    group_name, system = group.metadata.name, group.status.copies[name].system
    volume = members.get(Ref("ReplicatedVolume", group_name, name))
    if volume is not None:
        return system != volume.replicated_volume.metadata.uid
    return Ref("PostgreSQL", group_name, name) not in members


def _failover_limit(stored: pb.FailoverLimit) -> model.FailoverLimit:
    limit = pb.FailoverLimit()
    limit.CopyFrom(stored)
    fill_defaults(limit)  # an older store or client may have left fields out
    return model.FailoverLimit(limit.failovers, seconds(limit.within), seconds(limit.quiet))


def interfaces_of(group: pb.Group, members: Mapping[Ref, pb.Object]) -> dict[str, frozenset[str]]:
    """Return, for each node, the interfaces that the group's addresses use there."""
    addresses = [obj.virtual_ip.spec for obj in members.values() if obj.WhichOneof("kind") == "virtual_ip"]
    return {
        node.name: frozenset(filter(None, (monitored_interface_on(ip, node.name) for ip in addresses)))
        for node in group.spec.nodes
    }


def resource_of(ref: Ref, obj: pb.Object) -> model.Resource:
    stored = unwrap_resource(obj)
    assert stored is not None, "members of a group are resources"
    status = stored.status
    return model.Resource(
        kind=ref.kind,
        name=ref.name,
        node=status.node,
        epoch=status.epoch,
        state=ResourceState(status.state or "Unknown"),
        message=restore_codes(status.message, status.codes),
        essential=stored.spec.on_start_failure != pb.Continue,
        version=stored.metadata.resource_version,
        deleting=stored.metadata.HasField("deleting"),
        boot=status.boot,
        degraded=status.degraded,
        is_disk=None not in (resource_kind(stored).unmount_timeout, resource_kind(stored).mount_point),
        move_blocker=restore_codes(status.move_blocker, status.codes),
        running_jobs=tuple(filter(is_job_name, status.running_jobs[:MAX_REPORTED_RUNS])),
        jobs_endless=status.jobs_endless,
        progress=status.progress,
        refused=status.refused,
        hazard=resource_kind(stored).find_hazard(stored),
    )


def monitor_failures_of(obj: pb.Object) -> Iterator[MonitorFailure]:
    """Yield a monitor's failures that call for an action, one per node. Other objects yield nothing."""
    for node, result in sorted(obj.monitor.status.nodes.items()):
        if not covers_node(obj.monitor.spec, node):
            continue  # The result predates a change of the monitor's nodes.
        if result.state == "Failed" and result.action in ("Failover", "Stop", "Prefer"):
            action, spec = MonitorAction(result.action), obj.monitor.spec
            delay = 0.0 if result.epoch else seconds(spec.interval) + seconds(spec.timeout)
            yield MonitorFailure(
                obj.monitor.metadata.name,
                node,
                action,
                restore_codes(result.message, result.codes),
                result.epoch,
                grace_period=delay,
                is_tracking=spec.tracking,
            )


def operation_of(operation: pb.Operation, since: float) -> model.Operation:
    spec, status = operation.spec, operation.status
    return model.Operation(
        name=operation.metadata.name,
        type=model.OperationType(pb.OperationSpec.Type.Name(spec.type)),
        group=spec.group,
        node=spec.node,
        step=spec.step,
        reason=spec.reason,
        role=spec.role,
        accept_loss=spec.accept_loss,
        accept_inconsistent=spec.accept_mixture,
        actor=spec.actor or "admin",
        record=operation_record(status),
        since=since,
        command=escape_to_one_line(
            " ".join(spec.command) or msg("placement.process_restart", "restart of the {process}", process=spec.role)
        )[:MAX_COMMAND_CHARS],
        timeout=_operation_timeout(spec) + status.run.progress_seconds,
        executor=spec.by,
        outcome=restore_codes(status.run.outcome, status.run.codes),
        succeeded=status.run.exited and status.run.exit_code == 0,
        at=spec.at.seconds,
        until=spec.until.seconds,
        cancels=spec.cancels,
        job_wait=spec.job_wait.seconds,
        is_internal=spec.internal and spec.type in (pb.OperationSpec.Run, pb.OperationSpec.Cancel),
        is_renewal=spec.internal and spec.type == pb.OperationSpec.Stop,
    )


def _operation_timeout(spec: pb.OperationSpec) -> float:
    """Return the seconds that the operation's command or all attempts of its fence may take."""
    if spec.type == pb.OperationSpec.Fence:
        return fence_levels.max_fence_seconds(spec.fencing)
    return seconds(spec.timeout) if spec.HasField("timeout") else RUN_TIMEOUT_SECONDS
