"""Stored messages as the values that placement decides on."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from typing import Any

from hasys.api.schema.addresses import interface_on as on
from hasys.api.schema.convert import seconds
from hasys.api.schema.farms import runs_itself
from hasys.api.schema.kinds import RESOURCE_KINDS, Ref, resource
from hasys.api.schema.rules import fill_defaults, seconds_of
from hasys.lease.facts import NodeFacts
from hasys.model import view as model
from hasys.model.findings import Finding, MonitorAction
from hasys.model.lines import one_line
from hasys.model.networks import LostNetworks
from hasys.store import gates
from hasys.store.records import fencing_record, group_record, node_record, notes_of, operation_record
from hasys.v1 import objects_pb2 as pb

RUN_TIMEOUT = 60.0
"""Seconds that ``hasys run`` gives a command when nothing else is said."""
COMMAND = 200
"""Most characters of a command in the history."""
MAX_LAG = 90
"""Seconds that a remote replica of directories may lag for a planned move: one batch interval, plus the minute that an
orderly stop waits for the last batch."""


def node_seen(facts: NodeFacts) -> model.NodeSeen:
    """What the leader knows of a member by its guard."""
    health = facts.health
    return model.NodeSeen(
        heard=facts.last_heard,
        confirmed=facts.confirmed,
        armed=health.armed,
        agent_alive=health.agent,
        message=health.message,
        boot_id=facts.boot,
        last_boot=facts.said_boot,
        released=facts.released,
        in_use=facts.still,
        serving=facts.serving,
        connected_to=facts.connected,
        open=facts.open,
        networks=health.networks,
        networks_since=facts.networks_since,
        watchdog=health.watchdog_timeout,
        stays_up=facts.stays_up,
        disk_failed=health.disk_failed,
    )


def node_of(node: pb.Node, fencing: pb.Fencing | None = None) -> model.Node:
    """A member from its object, and from that which says how it is switched off from outside; without what only a
    leader knows."""
    role = model.Role(pb.NodeSpec.Role.Name(node.spec.role))
    outside = fencing_of(fencing) if fencing is not None else None
    name, site, copies = node.metadata.name, node.spec.site, node.spec.copies
    return model.Node(name, role, node_record(node), fencing=outside, site=site, copies=copies)


def fencing_of(fencing: pb.Fencing) -> model.Fencing:
    spec = fencing.spec
    return model.Fencing(spec.agent, seconds_of(spec, "delay"), tuple(spec.nodes), fencing_record(fencing.status))


def group_of(group: pb.Group, members: Mapping[Ref, pb.Object]) -> model.Group:
    """A group from its object and its members; without what only a leader knows."""
    spec, failover = group.spec, group.spec.failover
    members = {ref: obj for ref, obj in members.items() if runs_itself(group, obj)}
    return model.Group(
        name=group.metadata.name,
        candidates=tuple(map(_candidate, spec.nodes)),
        manual=failover.mode == pb.Failover.Manual,
        farm=spec.mode == pb.GroupSpec.Farm,
        owner=group.metadata.owner,
        drain=seconds_of(spec.farm, "drain"),
        needs=tuple(spec.needs),
        stop_timeout=seconds_of(failover, "stop_timeout"),
        limit=_limit(failover.limit) if failover.HasField("limit") else None,
        failback=seconds_of(failover.failback, "quiet") if failover.HasField("failback") else None,
        reboots=failover.reboot_failed_node,
        interfaces=interfaces_of(group, members),
        lost_networks=LostNetworks(pb.GroupNetwork.Lost.Name(spec.network.lost)),
        needs_gateway=spec.network.gateway == pb.GroupNetwork.Check,
        deleting=group.metadata.HasField("deleting"),
        resources=tuple(resource_of(ref, obj) for ref, obj in sorted(members.items()) if ref.kind in RESOURCE_KINDS),
        findings=tuple(finding for _, obj in sorted(members.items()) for finding in findings(obj)),
        closed=gates.closed(group, members),
        record=group_record(group.status),
        forgotten=frozenset(name for name in group.status.copies if _forgotten(group, name, members)),
        replicas={ref.name: _replicas(obj.postgresql) for ref, obj in members.items() if ref.kind == "PostgreSQL"},
        **_directories(members, {node.name for node in spec.nodes}),
    )


def _replicas(database: pb.PostgreSQL) -> dict[str, model.Replica]:
    return {node: model.Replica(status.state, status.message) for node, status in database.status.copies.items()}


def _candidate(node: pb.GroupNode) -> model.Candidate:
    weight = node.weight if node.HasField("weight") else 1
    takeover = node.takeover == pb.GroupNode.Auto if node.HasField("takeover") else None
    return model.Candidate(node.name, node.priority, weight, takeover)


def _directories(members: Mapping[Ref, pb.Object], nodes: Collection[str]) -> dict[str, Any]:
    """What is known of a group's replicated directories on its nodes. All have one set, and each node says the same of
    all; what a node said that has left the group counts no more."""
    found = [obj.replicated_directory for ref, obj in sorted(members.items()) if ref.kind == "ReplicatedDirectory"]
    if not (wanted := [one for one in found if not one.metadata.HasField("deleting")]):
        return {}
    copied = {node: _copied(copy) for one in wanted for node, copy in one.status.copies.items() if node in nodes}
    first = next((one.spec.first_copy for one in wanted if one.spec.first_copy), "")
    return {"has_directories": True, "copied": copied, "first_copy": first}


def _copied(told: pb.CopyStatus) -> model.Copied:
    notes = notes_of(told.directory.notes) if told.directory.HasField("notes") else None
    others = told.directory.others.items() if told.state == "Writing" else ()
    followed = frozenset(node for node, one in others if one.far and one.HasField("until") and not one.why)
    lag = {node: told.since.seconds - one.until.seconds for node, one in others if not one.current}  # one clock
    lagging = frozenset(node for node in followed if lag.get(node, 0) > MAX_LAG)
    return model.Copied(told.directory.life, notes, told.directory.files, told.state == "Writing", followed, lagging)


def _forgotten(group: pb.Group, name: str, members: Mapping[Ref, pb.Object]) -> bool:
    """Is the record that of a resource which is gone? A volume that was made anew has no part in the old one's."""
    group_name, system = group.metadata.name, group.status.copies[name].system
    volume = members.get(Ref("ReplicatedVolume", group_name, name))
    if volume is not None:
        return system != volume.replicated_volume.metadata.uid
    return Ref("PostgreSQL", group_name, name) not in members


def _limit(given: pb.FailoverLimit) -> model.Limit:
    limit = pb.FailoverLimit()
    limit.CopyFrom(given)
    fill_defaults(limit)  # what an older store or client left out
    return model.Limit(limit.failovers, seconds(limit.within), seconds(limit.quiet))


def interfaces_of(group: pb.Group, members: Mapping[Ref, pb.Object]) -> dict[str, frozenset[str]]:
    """Node -> interfaces that the group's addresses use there."""
    wanted = [o.virtual_ip.spec for o in members.values() if o.WhichOneof("kind") == "virtual_ip"]
    return {node.name: frozenset(filter(None, (on(ip, node.name) for ip in wanted))) for node in group.spec.nodes}


def resource_of(ref: Ref, obj: pb.Object) -> model.Resource:
    part = resource(obj)
    assert part is not None, "members of a group are resources"
    status = part.status
    return model.Resource(
        kind=ref.kind,
        name=ref.name,
        node=status.node,
        epoch=status.epoch,
        state=model.ResourceState(status.state or "Unknown"),
        message=status.message,
        vital=part.spec.on_start_failure != pb.Continue,
        version=part.metadata.resource_version,
        deleting=part.metadata.HasField("deleting"),
        boot=status.boot,
        degraded=status.degraded,
    )


def findings(obj: pb.Object) -> Iterator[Finding]:
    """What a monitor has found wrong, node by node; nothing for other objects."""
    for node, result in sorted(obj.monitor.status.nodes.items()):
        if result.state == "Failed" and result.action in ("Failover", "Stop", "Prefer"):
            action, spec = MonitorAction(result.action), obj.monitor.spec
            patience = 0.0 if result.epoch else seconds(spec.interval) + seconds(spec.timeout)
            yield Finding(obj.monitor.metadata.name, node, action, result.message, result.epoch, patience=patience)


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
        accept_mixture=spec.accept_mixture,
        actor=spec.actor or "admin",
        record=operation_record(status),
        since=since,
        command=one_line(" ".join(spec.command) or f"restart of the {spec.role}")[:COMMAND],
        timeout=_timeout(spec),
        by=spec.by,
        outcome=status.run.outcome,
        succeeded=status.run.exited and status.run.exit_code == 0,
        at=spec.at.seconds,
        until=spec.until.seconds,
        cancels=spec.cancels,
    )


def _timeout(spec: pb.OperationSpec) -> float:
    """Seconds that the command, or the fence agent, may take."""
    if spec.type == pb.OperationSpec.Fence:
        return seconds_of(spec.fencing, "timeout")
    return seconds(spec.timeout) if spec.HasField("timeout") else RUN_TIMEOUT
