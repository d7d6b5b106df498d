"""Check that a node's request concerns a group that is assigned to that node."""

from hasys.model.coded_messages import msg
from hasys.v1 import objects_pb2 as pb


def explain_not_assigned(group: pb.Group, node: str, epoch: int) -> str:
    """Return why ``node`` does not hold the group at ``epoch``, or "" if it does."""
    assignment = group.status.assignment
    if (assignment.node, assignment.epoch) == (node, epoch):
        return ""
    return msg(
        "api.not_assigned",
        "{group} is not assigned to {node} at epoch {epoch}: {holder} has epoch {current_epoch}",
        group=group.metadata.name,
        node=node,
        epoch=epoch,
        holder=assignment.node or msg("api.no_node", "no node"),
        current_epoch=assignment.epoch,
    )
