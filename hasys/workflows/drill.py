"""Run a drill, which tests whether groups would start on another node."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from hasys.api.schema.node_steps import group_steps
from hasys.model import cluster_level
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.node_calls import CallError, call_step

if TYPE_CHECKING:
    from hasys.api.client import Client

TIMEOUT_MARGIN_SECONDS = 60.0
"""Time beyond the drill's own limit that is allowed for cleaning up."""


async def run_drill(
    cluster: Client, groups: Sequence[str], node: str, limit: float, reason: str, *, from_backup: bool = False
) -> pb.DrillReport:
    """Test in a sandbox whether the groups would start on another node, and return the report of this drill.

    Raise ``Refused`` if the drill did not start or did not finish.
    """
    group = (await cluster.get("Group", groups[0])).group
    if from_backup:  # An agent of an earlier version would run the command as a program.
        level = max(obj.cluster.status.level for obj in (await cluster.list("Cluster")).objects)
        if level < cluster_level.POSTGRESQL_OPERATIONS:
            feature = msg("feature.backup_drill", "a drill from a backup")
            raise Refused(cluster_level.upgrade_required_message(feature, cluster_level.POSTGRESQL_OPERATIONS))
    call, names, cause = group_steps.drill([*dict.fromkeys(groups)], from_backup), ", ".join(groups), ""
    try:
        await call_step(
            cluster, node or _default_drill_node(group), call, reason, timeout=limit, margin=TIMEOUT_MARGIN_SECONDS
        )
    except CallError as error:
        cause = error.reason
        if not error.has_ended:
            raise Refused(
                msg(
                    "drill_workflow.inconclusive",
                    "the drill of {names} is inconclusive: {cause}",
                    names=names,
                    cause=cause,
                )
            ) from None
    report = (await cluster.get("Group", groups[0])).group.status.drill
    if report == group.status.drill:  # The report is unchanged, so the drill never started.
        raise Refused(
            msg("drill_workflow.not_started", "the drill of {names} did not start: {cause}", names=names, cause=cause)
        )
    return report


def _default_drill_node(group: pb.Group) -> str:
    """Return the group's only other node. Raise ``Refused`` if there is none or there are several."""
    others = [candidate.name for candidate in group.spec.nodes if candidate.name != group.status.assignment.node]
    if len(others) != 1:
        raise Refused(
            msg("drill_workflow.node_required", "select a node with --on: {names}", names=", ".join(others))
            if others
            else msg("drill_workflow.no_other_node", "{group} has no other node", group=group.metadata.name)
        )
    return others[0]
