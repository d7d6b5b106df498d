"""Run a drill, which tests whether groups would start on another node."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from hasys.model.errors import Refused
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.operations import run_operation

if TYPE_CHECKING:
    from hasys.api.client import Client

TIMEOUT_MARGIN_SECONDS = 60.0
"""Time beyond the drill's own limit that is allowed for cleaning up."""


async def run_drill(cluster: Client, groups: Sequence[str], node: str, limit: float, reason: str) -> pb.DrillReport:
    """Run the drill and return its report. Raise ``Refused`` if the drill did not start or did not finish."""
    group = (await cluster.get("Group", groups[0])).group
    argv = ["hasys", "drill", *dict.fromkeys(groups)]
    spec = pb.OperationSpec(
        type=pb.OperationSpec.Run, node=node or _default_drill_node(group), command=argv, reason=reason
    )
    spec.timeout.FromNanoseconds(round(limit * 1e9))
    operation = await run_operation(cluster, spec, limit + TIMEOUT_MARGIN_SECONDS)
    report = (await cluster.get("Group", groups[0])).group.status.drill
    names, cause = " and ".join(groups), operation.status.run.outcome or operation.status.message
    if not operation.status.run.exited:
        raise Refused(f"the drill of {names} proves nothing: {cause}")
    if report == group.status.drill:  # The report is unchanged, so the drill never started.
        raise Refused(f"no drill of {names}: {cause}")
    return report


def _default_drill_node(group: pb.Group) -> str:
    """Return the group's only other node. Raise ``Refused`` if there is none or there are several."""
    others = [candidate.name for candidate in group.spec.nodes if candidate.name != group.status.assignment.node]
    if len(others) != 1:
        raise Refused(
            f"say where: --on {' or '.join(others)}" if others else f"{group.metadata.name} has no other node"
        )
    return others[0]
