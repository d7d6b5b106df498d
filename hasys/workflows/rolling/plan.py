"""The pure decisions about the order and the safety of a rolling run."""

from collections.abc import Collection, Iterable, Iterator

from hasys.api.schema.prose_fields import get_prose
from hasys.model.coded_messages import concat, msg
from hasys.v1 import api_pb2 as api

DRAIN, RUN, REBOOT, UNDRAIN = "drain", "run", "reboot", "undrain"
"""The steps on one member, in order."""


def sort_members(names: Collection[str], status: api.StatusResponse) -> list[str]:
    """Return the members in the order of their turns: Standbys, then witnesses, then Actives with few groups first."""
    witnesses = {node.name for node in status.nodes if node.role == "Witness"}

    def rank(name: str) -> tuple[int, bool, str]:
        return sum(group.active == name for group in status.groups if not group.seats), name in witnesses, name

    return sorted(names, key=rank)


def affected_groups(members: Collection[str], status: api.StatusResponse) -> list[api.GroupView]:
    """Return the groups that should be running and that can run on one of the members."""
    return [group for group in status.groups if not group.stopped and any(node in members for node in group.nodes)]


def find_obstacles(
    members: Collection[str], status: api.StatusResponse, movable: Collection[str] = ()
) -> Iterator[str]:
    """Yield the reasons why it is not safe to take one of the members out of service.

    Differences between the nodes are no obstacle, because the run itself creates them. ``movable`` has the groups that
    could be switched over although the cluster's two-node policy rules out a failover.
    """
    if not status.cluster.quorum:
        yield msg("rolling.no_quorum", "the cluster has no quorum")
        return
    yield from find_unavailable_members(members, status.nodes)
    for group in affected_groups(members, status):
        if group.in_maintenance:
            yield msg("maintenance.is_on", t"{group.name} is in maintenance mode")
        elif group.phase != "Running":
            yield describe_phase(group)
        elif not (group.redundant or group.only_differences or group.name in movable):
            reason = get_prose(group, "alone")
            yield msg("rolling.not_redundant", "{group} is not redundant: {reason}", group=group.name, reason=reason)
        else:
            replicas = (replica for resource in group.resources for replica in resource.copies)
            for name in sorted({replica.node for replica in replicas if replica.state == "Joining"}):
                yield msg(
                    "rolling.resyncing", "the replica of {group} on {node} is resyncing", group=group.name, node=name
                )


def find_unavailable_members(members: Collection[str], nodes: Iterable[api.NodeView]) -> Iterator[str]:
    """Describe the nodes that are out of service and that either take part in the run or count for the quorum."""
    for node in nodes:
        is_needed = node.name in members or (node.role != "Observer" and node.state == "Lost")
        if is_needed and node.state != "Ready":
            yield msg("rolling.not_ready", t"{node.name} is {node.state}")
        elif is_needed and node.maintenance:
            yield msg("maintenance.is_on", t"{node.name} is in maintenance mode")


def describe_phase(group: api.GroupView) -> str:
    """Return the phase of a group with its reason."""
    reason = get_prose(group, "reason")
    text = msg("rolling.not_ready", "{name} is {state}", name=group.name, state=group.phase)
    return concat(text, ": ", reason) if reason else text
