"""Show the states that a lost node last reported as ``Unknown`` in ``hasys config get`` and ``hasys describe``."""

from collections.abc import Iterator, Sequence
from typing import Any

from hasys.api.schema.kinds import copy_object, unwrap
from hasys.api.schema.prose_fields import get_prose, set_prose
from hasys.cli.cluster_connection import ClusterClient
from hasys.model.coded_messages import msg
from hasys.model.placement_records import NodeState
from hasys.model.terms import standard_term
from hasys.v1 import objects_pb2 as pb

_INACTIVE_STATES = ("", "Stopped", "Unknown", "Idle")


async def mask_stale_states(
    cluster: ClusterClient, objects: Sequence[pb.Object], *, stale: bool = False
) -> list[pb.Object]:
    """Return the objects with every state that a lost node reported replaced by ``Unknown``."""
    if not any(True for obj in objects for _ in _reported_states(obj)):
        return list(objects)
    nodes = (await cluster.list("Node", stale=stale)).objects
    lost = {item.node.metadata.name for item in nodes if item.node.status.state == NodeState.LOST.value}
    result = []
    for obj in objects:
        result.append(masked := copy_object(obj))
        for node, report in _reported_states(masked):
            if node in lost:
                message = msg(
                    "object_table.last_reported", "{state} as last reported", state=standard_term(report.state)
                )
                if report.message:
                    message += "; " + get_prose(report, "message")
                set_prose(report, message=message)
                report.state = "Unknown"
    return result


def _reported_states(obj: pb.Object) -> Iterator[tuple[str, Any]]:
    """Yield each status that a node reported for the object, with that node, unless its state is inactive."""
    status: Any = getattr(unwrap(obj), "status", None)
    reports = [(status.node, status)] if hasattr(status, "node") else []
    reports += status.copies.items() if obj.HasField("postgresql") or obj.HasField("ocf_resource") else []
    reports += status.nodes.items() if obj.HasField("monitor") else []
    yield from ((node, report) for node, report in reports if report.state not in _INACTIVE_STATES)
