"""Read from a status whether a group serves, will start by itself, or needs an operator, and say how it serves."""

from collections.abc import Sequence

from hasys.api.schema.adoption_view import is_with_other_manager
from hasys.api.schema.protobuf_time_conversion import seconds
from hasys.api.schema.reasons import group_reason
from hasys.model.coded_messages import concat, msg
from hasys.model.message_codes import Code, ReasonKind
from hasys.model.placement_records import NodeState, Phase
from hasys.v1 import api_pb2 as api

TAKEOVER_SECONDS = 60
"""A takeover that needs longer than this may be waiting for something that only an operator can end."""
_NOT_RECOVERABLE = (
    ReasonKind.LAST_NODE_MODE_ENDING,
    ReasonKind.NOT_RELEASED,
    ReasonKind.HOLDER_DISK_FAILED,
    ReasonKind.AWAITS_AGENT,
    ReasonKind.PEER_ALIVE,
)
"""These end by themselves, or need a repair that the group's reason names."""
_MAX_NAMES = 8
_Named = Sequence[api.GroupView] | Sequence[api.NodeView]


def is_serving(group: api.GroupView) -> bool:
    return group.phase in (Phase.RUNNING, Phase.DEGRADED) and not has_blocked_writes(group)


def has_blocked_writes(group: api.GroupView) -> bool:
    """Return whether the group runs, but its writes wait for an operator."""
    return group.typed_reason.kind == ReasonKind.WRITES_BLOCKED


def is_down(group: api.GroupView) -> bool:
    """Return whether a group that should serve does not, and no start or move is under way."""
    is_stuck = group.phase in (Phase.BLOCKED, Phase.FAILED) or has_blocked_writes(group)
    return is_stuck and not (group.stopped or is_with_other_manager(group))


def is_start_pending(group: api.GroupView) -> bool:
    """Return whether a node without a leader will start the group by itself after ``starts_in``."""
    return group.typed_reason.kind == ReasonKind.START_PENDING


def is_start_imminent(group: api.GroupView) -> bool:
    """Return whether a pending start is so near that an operator should wait for it."""
    return is_start_pending(group) and group.starts_in.seconds < TAKEOVER_SECONDS


def is_failing_over(group: api.GroupView) -> bool:
    """Return whether the group is on its way from a failed node to another."""
    is_first_start = group.HasField("failover") and not group.failover.HasField("took")
    return group.phase == Phase.FAILING_OVER or (group.phase == Phase.STARTING and is_first_start)


def list_lost_nodes(status: api.StatusResponse) -> list[api.NodeView]:
    """Return the members that give no sign of life."""
    lost = (node for node in status.nodes if node.state == NodeState.LOST and not is_competing(node, status))
    return [node for node in lost if node.message_code != Code.CERTIFICATE_REFUSED]


def is_competing(node: api.NodeView, status: api.StatusResponse) -> bool:
    """Return whether the member is on another side that also serves, and so is ``Lost`` only to this side."""
    cluster = status.cluster
    rival = next((member for member in status.nodes if member.name == cluster.rival), None)
    return rival is not None and (node.name == rival.name or node.site == rival.site != cluster.home)


def is_retried_locally(group: api.GroupView, status: api.StatusResponse) -> bool:
    """Return whether a node without a leader keeps starting the failed resources of the group by itself."""
    is_automatic = group.failover_mode != "Manual" and not (group.paused or group.in_maintenance)
    return group.phase == Phase.FAILED and not status.cluster.quorum and is_automatic


def needs_recovery(group: api.GroupView, status: api.StatusResponse) -> bool:
    """Return whether the group stays down without ``hasys recover``, and that command has a step for it."""
    if not is_down(group) or group_reason(group).kind in _NOT_RECOVERABLE or is_retried_locally(group, status):
        return False
    # Without a leader, only a group that is held names its nodes. Any server may belong to the others.
    servers = [
        node for node in status.nodes if node.role != "Witness" and (node.name in group.nodes or not group.nodes)
    ]
    if servers and all(node.state == NodeState.LOST for node in servers) and not status.cluster.rival:
        return False
    if status.cluster.rival:  # Without a majority, this side is about to rejoin the other.
        return status.cluster.quorum
    if status.cluster.quorum or group.phase == Phase.FAILED:
        return True
    # A member that refuses this one may be serving. So may the peers of a node whose own link is down.
    is_excluded = any(
        node.message_code == Code.CERTIFICATE_REFUSED
        or (node.message_code == Code.CUT_OFF and set(node.network_faults.values()) == {"LINK"})
        for node in status.nodes
    )
    return bool(list_lost_nodes(status)) and not is_excluded and not any(map(is_start_imminent, status.groups))


def is_lone_survivor(status: api.StatusResponse) -> bool:
    """Return whether one of two nodes does without its peer as designed, so that the missing majority is no news."""
    cluster = status.cluster
    is_pair = bool(cluster.policy or cluster.absent_voter)
    return is_pair and not cluster.quorum and bool(list_lost_nodes(status)) and not any(map(is_down, status.groups))


def describe_service(groups: Sequence[api.GroupView]) -> str:
    """Describe serving groups that agree in their node, in having failed over, and in having a Standby."""
    first, names = groups[0], format_names(groups)
    if has_failed_over(first):
        text = msg(
            "headline.failed_over",
            "{names} failed over to {node} in {seconds} s and {en_is} running.",
            names=names,
            node=first.active,
            seconds=max(1, *(round(seconds(group.failover.took)) for group in groups)),
            en_is=is_or_are(groups),
        )
    else:
        node = format_actives(first)
        text = msg(
            "headline.serving", "{names} {en_is} running on {node}.", names=names, node=node, en_is=is_or_are(groups)
        )
    subject = "It has" if len(groups) == 1 else "They have"
    no_standby = msg("headline.no_standby", "{en_subject} no Standby.", en_subject=subject)
    return concat(text, " ", no_standby) if lacks_standby(first) else text


def has_failed_over(group: api.GroupView) -> bool:
    """Return whether the group is where the loss of a node, which is still lost, has moved it."""
    return group.failover.HasField("took") and group.failover.node == group.active


def lacks_standby(group: api.GroupView) -> bool:
    return not group.seats and "Standby" not in group.nodes.values()


def format_actives(group: api.GroupView) -> str:
    return ", ".join(sorted(node for node, role in group.nodes.items() if role == "Active")) or group.active


def is_or_are(subjects: _Named) -> str:
    return "is" if len(subjects) == 1 else "are"


def format_names(subjects: _Named) -> str:
    more = len(subjects) - _MAX_NAMES
    return ", ".join(subject.name for subject in subjects[:_MAX_NAMES]) + (f" (+{more})" if more > 0 else "")
