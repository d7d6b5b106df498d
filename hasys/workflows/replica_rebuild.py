"""Plan and run the rebuild of a group's replicas on one node."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from hasys.api.schema.node_steps import group_steps
from hasys.model.coded_messages import msg
from hasys.model.errors import NotFound, Refused, TimedOut
from hasys.model.replica_rebuild import RebuildRequest, no_other_primary_message
from hasys.util.waiting import Attempts
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.node_calls import CallError, call_step
from hasys.workflows.progress import ProgressCallback

if TYPE_CHECKING:
    from hasys.api.client import Client

KINDS = ("Cluster", "Node", "Group", "PostgreSQL", "ReplicatedDirectory", "ReplicatedVolume")
"""The kinds of the objects that a plan needs."""
AGENT_WAIT_SECONDS = 30.0
"""How long a rebuild waits for the agent of its node, which restarts after the fence of a forced failover."""
Replicated = pb.PostgreSQL | pb.ReplicatedDirectory


@dataclass(frozen=True, slots=True)
class RebuildPlan:
    """A rebuild that has passed the checks of the client. The node checks again before it changes anything."""

    request: RebuildRequest
    node: str
    source: str
    """The node that runs the group, from which the data is copied."""
    resources: tuple[str, ...]


async def wait_for_agent(cluster: Client, group: str, node: str, timeout: float, on_progress: ProgressCallback) -> None:
    """Wait until the agent of ``node`` is running, for the shorter of ``timeout`` and :data:`AGENT_WAIT_SECONDS`.

    Return at once if the group is unknown, because :func:`plan_rebuild` reports that error.
    """
    async for elapsed in Attempts(min(timeout, AGENT_WAIT_SECONDS)):
        status = await cluster.status()
        if all(view.name != group for view in status.groups):
            return
        if not any(view.name == node and view.agent_down for view in status.nodes):
            return
        if not elapsed:
            on_progress(msg("replica_rebuild.waiting_for_agent", t"waiting for the agent of {node} to start"))


def plan_rebuild(objects: Sequence[pb.Object], group_name: str, node: str, names: Sequence[str]) -> RebuildPlan:
    """Choose the replicas to rebuild: those in ``names``, or else the broken ones, or else all of the group.

    Raises ``NotFound``, or ``Refused`` if the replica on ``node`` may be the only good one.
    """
    group = next((o.group for o in objects if o.HasField("group") and o.group.metadata.name == group_name), None)
    if group is None:
        raise NotFound(msg("replica_rebuild.no_group", "group {group} not found; see 'hasys status'", group=group_name))
    nodes = [candidate.name for candidate in group.spec.nodes]
    if node not in nodes:
        raise Refused(
            msg(
                "placement.node_not_in_group",
                "{node} is not a node of {group}; its nodes are {names}",
                node=node,
                group=group_name,
                names=", ".join(nodes),
            )
        )
    chosen = _choose_resources(objects, group_name, node, names)
    source = group.status.assignment.node
    if source == node:
        raise Refused(
            msg(
                "replica_rebuild.node_is_active",
                "{node} runs {group}, so its replica is the primary; to rebuild it, "
                "first run 'hasys switchover {group}'",
                node=node,
                group=group_name,
            )
        )
    states = {obj.node.metadata.name: obj.node.status.state for obj in objects if obj.HasField("node")}
    if states.get(source, "Lost") == "Lost" or any(_state_of(r, source) not in ("Primary", "Writing") for r in chosen):
        raise Refused(no_other_primary_message(group_name, node))
    if states.get(node) == "Lost":
        raise Refused(msg("replica_rebuild.node_lost", t"{node} is Lost; start it first"))
    databases = tuple(resource.metadata.name for resource in chosen if isinstance(resource, pb.PostgreSQL))
    request = RebuildRequest(group_name, databases, directories=len(databases) < len(chosen))
    return RebuildPlan(request, node, source, tuple(resource.metadata.name for resource in chosen))


def _choose_resources(objects: Sequence[pb.Object], group: str, node: str, names: Sequence[str]) -> list[Replicated]:
    databases = [obj.postgresql for obj in objects if obj.postgresql.metadata.group == group]
    directories = [obj.replicated_directory for obj in objects if obj.replicated_directory.metadata.group == group]
    volumes = [obj.replicated_volume.metadata.name for obj in objects if obj.replicated_volume.metadata.group == group]
    resources: list[Replicated] = [*databases, *directories]
    unknown = [name for name in names if all(resource.metadata.name != name for resource in resources)]
    if volumes and (not resources or set(unknown) & set(volumes)):
        raise Refused(
            msg(
                "replica_rebuild.volume",
                "{name} is a DRBD volume; 'hasys data status' shows its state and the command that repairs it",
                name=volumes[0],
            )
        )
    if not resources:
        raise Refused(msg("replica_rebuild.nothing_replicated", t"{group} has no replicated database or directory"))
    if unknown:
        raise NotFound(
            msg(
                "replica_rebuild.unknown_resource",
                "{group} has no replicated database or directory {name}; it has {names}",
                group=group,
                name=unknown[0],
                names=", ".join(resource.metadata.name for resource in resources),
            )
        )
    chosen = [r for r in resources if (r.metadata.name in names if names else _state_of(r, node) == "Broken")]
    if any(isinstance(resource, pb.ReplicatedDirectory) for resource in chosen):  # They form one replica.
        return [*(resource for resource in chosen if isinstance(resource, pb.PostgreSQL)), *directories]
    return chosen or resources


def _state_of(resource: Replicated, node: str) -> str:
    return resource.status.copies[node].state if node in resource.status.copies else ""


async def run_rebuild(cluster: Client, plan: RebuildPlan, timeout: float) -> None:
    """Have the node rebuild its replicas, and wait until they are complete. Raises ``Refused`` or ``TimedOut``."""
    try:
        await call_step(cluster, plan.node, group_steps.rebuild(plan.request), timeout=timeout)
    except CallError as error:
        if not error.has_ended:
            raise TimedOut(error.reason) from None
        raise Refused(
            msg(
                "replica_rebuild.failed",
                t"cannot rebuild the replica of {plan.request.group} on {plan.node}: {error.reason}",
            )
        ) from None
