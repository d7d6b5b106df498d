"""Evaluate a group's preconditions (``gates``): monitors that must be Ok on a node before the group may move there.

A precondition does not apply to the node that holds the group or held it last, because that node has the latest data.
The module does no I/O.
"""

from collections.abc import Mapping

from hasys.api.schema.kinds import Ref
from hasys.api.schema.monitor_validation import covers_node
from hasys.model.coded_messages import join_texts, msg, restore_codes
from hasys.v1 import objects_pb2 as pb


def unmet_preconditions(group: pb.Group, members: Mapping[Ref, pb.Object]) -> dict[str, str]:
    """Return the reason why the group must wait for each node that has an unmet precondition."""
    unmet = {}
    for node in group.spec.nodes:
        reasons = [
            msg("placement.precondition_unmet", "precondition {monitor}: {reason}", monitor=gate, reason=reason)
            for gate in group.spec.failover.gates
            if (reason := _unmet_reason(group, gate, node.name, members))
        ]
        if reasons:
            unmet[node.name] = join_texts("; ", reasons)
    return unmet


def _unmet_reason(group: pb.Group, monitor: str, node: str, members: Mapping[Ref, pb.Object]) -> str:
    """Return why the monitor does not allow the group on the node, or "" if it does."""
    obj = members.get(Ref("Monitor", group.metadata.name, monitor))
    if obj is None or obj.monitor.metadata.HasField("deleting"):
        return msg("placement.precondition_no_monitor", "the monitor does not exist")
    if not covers_node(obj.monitor.spec, node):
        return ""
    result = obj.monitor.status.nodes.get(node)
    fresh = result is not None and result.observed_generation == obj.monitor.metadata.generation
    if result is None or not fresh or result.state in ("Idle", "Waiting", ""):
        return msg("placement.precondition_unchecked", "not checked yet")
    return "" if result.state == "Ok" else restore_codes(result.message, result.codes) or result.state
