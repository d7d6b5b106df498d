"""Tell what a status proves from what it merely repeats.

Without a majority, a member observes only its own node. The rest of its status is the last stored state, or a
placeholder such as Blocked or Lost, while the other members may well be serving.
"""

from hasys.api.schema.adoption_view import is_with_other_manager
from hasys.api.schema.service_state import has_blocked_writes
from hasys.model.placement_records import NodeState, Phase
from hasys.v1 import api_pb2 as api

UNKNOWN = "Unknown"


def list_known_groups(status: api.StatusResponse) -> list[api.GroupView]:
    """Return the groups whose details are current."""
    return [group for group in status.groups if status.cluster.quorum or group.active]


def list_known_nodes(status: api.StatusResponse) -> list[api.NodeView]:
    """Return the nodes whose details are current. The survivor of a pair judges its peer as a leader would."""
    cluster = status.cluster
    own = [node for node in status.nodes if node.name == cluster.member]
    if cluster.quorum:
        return list(status.nodes)
    is_survivor = any(node.state == NodeState.READY for node in own)  # Only one of two nodes is Ready without a leader.
    return own + [node for node in status.nodes if is_survivor and node.state == NodeState.LOST]


def read_node_states(status: api.StatusResponse) -> list[tuple[api.NodeView, str]]:
    known = {node.name for node in list_known_nodes(status)}
    return [(node, node.state if node.name in known else UNKNOWN) for node in status.nodes]


def is_meant_to_run(group: api.GroupView) -> bool:
    return not (group.stopped or is_with_other_manager(group))


def read_phase(group: api.GroupView, status: api.StatusResponse) -> str:
    """Return the phase to export. Alert rules treat Blocked as an outage, so only an outage may have it."""
    if has_blocked_writes(group):
        return Phase.BLOCKED.value
    if group.phase == Phase.BLOCKED and not is_meant_to_run(group):
        return Phase.STOPPED.value
    return UNKNOWN if group.phase == Phase.BLOCKED and not status.cluster.quorum else group.phase
