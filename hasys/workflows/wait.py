"""Wait until applied objects are running or deleted objects are gone.

The conditions are evaluated whenever a watch reports a change. Nothing is polled.
"""

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, NamedTuple

from hasys.api.schema.farm_expansion import has_same_config
from hasys.api.schema.kinds import MEMBER_KINDS, Ref, ref_of, unwrap_resource
from hasys.api.schema.prose_fields import get_prose
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.errors import Refused, TimedOut, Unavailable, Unknown
from hasys.model.farm_names import instance_name
from hasys.util.waiting import timed_out
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.resource_progress import timeout_unless_progressing

if TYPE_CHECKING:
    from hasys.api.client import Client


_WATCHED_KINDS = ("Group", *MEMBER_KINDS)

ObjectCache = dict[Ref, pb.Object]
WaitCondition = Callable[[ObjectCache], list[str]]
"""Returns a line for each unmet condition, or no lines when the wait is over.

Raises ``Refused`` if a condition can no longer be met.
"""


class UnmetCondition(NamedTuple):
    """One reason why an object is not running yet."""

    line: str
    is_informative: bool = True
    """False if the line says only that the node has not reported yet."""


async def wait_until_running(cluster: Client, applied: Iterable[Ref], timeout: float) -> list[str]:
    """Wait until every group and resource in ``applied`` runs with its current spec, on any node.

    Other objects, such as the Cluster, do not run and are ignored. Returns a line for each node on which a group has
    failed.
    """
    refs = tuple(ref for ref in applied if ref.kind in _WATCHED_KINDS)
    groups = dict.fromkeys(Ref("Group", "", ref.group) for ref in refs if ref.group)

    def condition(objects: ObjectCache) -> list[str]:
        unmet = [item for ref in refs for item in unmet_conditions(ref, objects)]
        reasons = [item for ref in groups if unmet and ref not in refs for item in unmet_conditions(ref, objects)]
        return [item.line for item in (*reasons, *unmet) if item.is_informative] or [item.line for item in unmet]

    objects = await _watch_groups_until(
        cluster,
        refs,
        condition,
        timeout,
        msg("object_wait.applied_unconfirmed", "applied, but cannot confirm that the objects are running"),
    )
    return [
        msg(
            "object_wait.running_after_failure",
            "{ref} is running on {node}: {message}",
            ref=ref,
            node=obj.group.status.assignment.node,
            message=get_prose(failure, "message"),
        )
        for ref, obj in sorted(objects.items())
        if ref in groups or (ref in refs and ref.kind == "Group")
        for _, failure in sorted(obj.group.status.failures.items())
    ]


async def wait_until_gone(cluster: Client, deleted: Iterable[Ref], timeout: float) -> None:
    """Wait until no node can have any of the ``deleted`` objects."""
    refs = tuple(deleted)
    groups = {ref.name for ref in refs if ref.kind == "Group"}

    def describe_remaining(objects: ObjectCache) -> list[str]:
        # A farm is gone before its instances, which run its services.
        instances = [ref for ref, obj in objects.items() if obj.group.metadata.owner in groups]
        return [_describe_pending_deletion(ref, objects) for ref in (*refs, *instances) if ref in objects]

    unconfirmed = msg(
        "object_wait.deletion_unconfirmed", "the deletion is stored, but cannot confirm that it is complete"
    )
    await _watch_groups_until(cluster, refs, describe_remaining, timeout, unconfirmed)


def _describe_pending_deletion(ref: Ref, objects: ObjectCache) -> str:
    """Describe what a deletion waits for: its node to stop the resource, and the group's previous node to release
    it.
    """
    member, group = unwrap_resource(objects[ref]), objects.get(Ref("Group", "", ref.group))
    detail = (
        (": " + _format_state_on_node(member.status.state or "Stopped", member.status.node))
        if member and member.status.node
        else ""
    )
    previous_node = group.group.status.assignment.previous_node if group is not None else ""
    if previous_node:
        detail += concat(
            "; " if detail else ": ",
            msg(
                "object_wait.previous_node_may_hold",
                "{node} ran the group before and may not have released it",
                node=previous_node,
            ),
        )
    return msg("object_wait.being_deleted", t"{ref} is being deleted{detail}")


_STALLED_PHASES = ("Failed", "Blocked", "Degraded")
"""The phases in which a group does not move to another node by itself, or not soon."""


def unmet_conditions(ref: Ref, objects: ObjectCache) -> list[UnmetCondition]:
    """Return the reasons why an object is not running yet.

    Raises ``Refused`` if its group is stopped or has given up on this spec.
    """
    obj = objects.get(ref)
    if obj is None:
        return [UnmetCondition(msg("object_wait.missing", t"{ref} does not exist"))]
    if obj.HasField("group"):
        group_status = obj.group.status
        if group_status.assignment.stopped:
            raise Refused(
                msg(
                    "object_wait.group_stopped",
                    "applied, but {group} is stopped ({cause}); run 'hasys start {group}'",
                    group=ref.name,
                    cause=get_prose(group_status.assignment, "cause"),
                )
            )
        return (
            []
            if group_status.phase == "Running"
            else [_describe_state(ref, group_status.phase, get_prose(group_status, "reason"))]
        )
    member = unwrap_resource(obj)
    if member is None:
        return []
    farm = objects.get(Ref("Group", "", ref.group))
    if farm is not None and farm.group.spec.mode == pb.GroupSpec.Farm and not member.status.node:
        return _unmet_farm_conditions(ref, obj, farm.group, objects)
    status = member.status
    if status.observed_generation < member.metadata.generation:
        return [_waiting_for_node(ref)]
    if status.degraded:
        raise Refused(
            msg(
                "object_wait.degraded",
                "{ref} is degraded on {node}: {message}",
                ref=ref,
                node=status.node,
                message=get_prose(status, "message"),
            )
        )
    if status.state == "Running":
        return []
    group = objects.get(Ref("Group", "", ref.group))
    if status.state == "Failed" and (group is None or group.group.status.phase in _STALLED_PHASES):
        failures = group.group.status.failures if group is not None else {}
        earlier_failures = concat(
            *(
                msg("object_wait.earlier_failure", "; earlier, {message}", message=get_prose(failures[node], "message"))
                for node in sorted(failures)
                if node != status.node
            )
        )
        raise Refused(
            msg(
                "object_wait.failed",
                "{ref} failed on {node}: {message}{earlier_failures}",
                ref=ref,
                node=status.node,
                message=get_prose(status, "message"),
                earlier_failures=earlier_failures,
            )
        )
    return [
        _describe_state(
            ref,
            _format_state_on_node(status.state, status.node) if status.state == "Failed" else status.state,
            get_prose(status, "message"),
        )
    ]


def _unmet_farm_conditions(ref: Ref, obj: pb.Object, farm: pb.Group, objects: ObjectCache) -> list[UnmetCondition]:
    """Return the reasons why a farm's resource is not running yet.

    The resource runs in the farm's instances and not in the farm itself. It must run in every instance that can
    currently have it, and in at least one.
    """
    instances = [instance_name(farm.metadata.name, node.name) for node in farm.spec.nodes]
    phases = {name: group.group.status.phase for name in instances if (group := objects.get(Ref("Group", "", name)))}
    available = [name for name, phase in phases.items() if phase not in ("Blocked", "Stopped")]
    instance_refs = [Ref(ref.kind, name, ref.name) for name in available]
    if not instance_refs or not all(
        instance_ref in objects and has_same_config(objects[instance_ref], obj) for instance_ref in instance_refs
    ):
        return [_waiting_for_node(ref)]
    return [item for instance_ref in instance_refs for item in unmet_conditions(instance_ref, objects)]


def _format_state_on_node(state: str, node: str) -> str:
    return msg("object_wait.state_on_node", t"{state} on {node}")


def _waiting_for_node(ref: Ref) -> UnmetCondition:
    return UnmetCondition(msg("object_wait.waiting_for_node", t"{ref} is waiting for its node"), is_informative=False)


def _describe_state(ref: Ref, state: str, reason: str) -> UnmetCondition:
    return UnmetCondition(
        msg("object_wait.state", "{ref} is {state}", ref=ref, state=state or "Stopped")
        + (concat(": ", reason) if reason else "")
    )


async def _watch_groups_until(
    cluster: Client, refs: Iterable[Ref], condition: WaitCondition, timeout: float, unconfirmed: str
) -> ObjectCache:
    """Watch the groups and their members until ``condition`` is met, and return the objects.

    ``unconfirmed`` begins the error for unreachable servers. That error is also ``TimedOut``, because the change is
    already stored and the error must not suggest that nothing changed.
    """
    objects: ObjectCache = {}
    lines: list[str] = [msg("object_wait.first_response", "waiting for the first response")]

    async def follow() -> None:
        nonlocal lines
        synced = False
        try:
            async for response in cluster.watch(_WATCHED_KINDS):
                synced |= _apply_watch_response(response, objects)
                if not synced:
                    continue
                lines = condition(objects)
                if not lines:
                    return
        except (Unavailable, Unknown) as error:
            raise TimedOut(concat(unconfirmed, ": ", str(error))) from None

    try:
        async with timeout_unless_progressing(cluster, timeout, {ref.group or ref.name for ref in refs}):
            await follow()
    except TimeoutError:
        pending = msg("object_wait.in_progress", "still in progress: ") + join_texts("; ", lines)
        raise timed_out(timeout, pending) from None
    return objects


def _apply_watch_response(response: api.WatchResponse, objects: ObjectCache) -> bool:
    """Apply a watch response to ``objects``. Return True if it marks the end of the initial listing."""
    synced = False
    for change in response.changes:
        if change.type == api.WatchResponse.SYNCED:
            synced = True
        elif change.type == api.WatchResponse.DELETED:
            objects.pop(ref_of(change.object), None)
        elif change.object.WhichOneof("kind"):
            objects[ref_of(change.object)] = change.object
    return synced
